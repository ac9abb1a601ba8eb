import { expect, test, vi } from 'vitest';
import { type Client, connect } from '../../../../holdfast/src/client/client.ts';
import { openKv } from '../../kv/open.ts';
import { etcdEngine } from '../engine.ts';

test.each<[string, number, (locks: Client, at: number) => Promise<unknown>]>([
  ['locks', 40, (locks, at) => locks.withLock(`l${at}`, () => {})],
  ['permits', 16, (locks, at) => locks.semaphore(`s${at}`, 3).run(() => {})],
  ['tries', 16, (locks, at) => locks.tryWithLock(`l${at}`, () => {})],
  ['claims on one name', 17, (locks) => locks.withLock('one', () => {})],
])('of 40 %s, the first batch has %d', async (_, length, call) => {
  await using engine = etcdEngine(await openKv('memory:'));
  const apply = vi.spyOn(engine, 'apply');
  await using locks = await connect(engine);
  await Promise.all(Array.from({ length: 40 }, (_, at) => call(locks, at)));
  expect(apply.mock.calls[0]![0].operations).toHaveLength(length);
});
