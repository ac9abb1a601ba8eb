/** Tests how many concurrent operations the backend accepts in one batch. */

import { expect, test, vi } from 'vitest';
import { connect, type LockClient } from '../../../../holdfast/src/client/client.ts';
import { createFakeKv } from '../../../test/kv/fake-kv.ts';
import { etcdBackend } from '../backend.ts';

test.each<[string, number, (locks: LockClient, at: number) => Promise<unknown>]>([
  ['locks', 40, (locks, at) => locks.withLock(`l${at}`, () => {})],
  ['permits', 16, (locks, at) => locks.semaphore(`s${at}`, 3).run(() => {})],
  ['non-waiting requests', 16, (locks, at) => locks.tryWithLock(`l${at}`, () => {})],
  ['requests for the same lock', 17, (locks) => locks.withLock('one', () => {})],
])('with 40 concurrent %s, the first batch contains %d of them', async (_, length, call) => {
  await using backend = etcdBackend(createFakeKv());
  const apply = vi.spyOn(backend, 'apply');
  await using locks = await connect(backend);
  await Promise.all(Array.from({ length: 40 }, (_, at) => call(locks, at)));
  expect(apply.mock.calls[0]![0].operations).toHaveLength(length);
});
