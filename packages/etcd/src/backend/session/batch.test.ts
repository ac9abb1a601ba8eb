import { expect, test, vi } from 'vitest';
import { connect, type LockClient } from '../../../../holdfast/src/client/client.ts';
import { createFakeKv } from '../../../test/kv/fake-kv.ts';
import { etcdBackend } from '../backend.ts';

test.each<[string, number, (locks: LockClient, at: number) => Promise<unknown>]>([
  ['locks', 40, (locks, at) => locks.withLock(`l${at}`, () => {})],
  ['permits', 16, (locks, at) => locks.semaphore(`s${at}`, 3).run(() => {})],
  ['tries', 16, (locks, at) => locks.tryWithLock(`l${at}`, () => {})],
  ['lock requests on one name', 17, (locks) => locks.withLock('one', () => {})],
])('of 40 %s, the first batch has %d', async (_, length, call) => {
  await using backend = etcdBackend(createFakeKv());
  const apply = vi.spyOn(backend, 'apply');
  await using locks = await connect(backend);
  await Promise.all(Array.from({ length: 40 }, (_, at) => call(locks, at)));
  expect(apply.mock.calls[0]![0].operations).toHaveLength(length);
});
