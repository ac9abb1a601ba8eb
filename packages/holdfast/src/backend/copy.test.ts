/** Tests copying records and held locks from one backend to another. */

import { expect, onTestFinished, test, vi } from 'vitest';
import { runOnce } from '#support/schedules.ts';
import { ManualClock } from '../base/clock.ts';
import { connect, type LockClient, type LockClientOptions } from '../client/client.ts';
import { copy } from './copy.ts';

async function open(options?: LockClientOptions): Promise<LockClient> {
  const locks = await connect('memory:', { log: () => {}, ...options });
  onTestFinished(() => locks.close());
  return locks;
}

async function keysOf({ backend }: LockClient): Promise<string[]> {
  return (await backend.records({ prefix: '', limit: 1_000 })).items.map(({ key }) => key);
}

test("copies all records, even if they don't fit in one write", async () => {
  const [from, to] = [await open(), await open()];
  for (let i = 0; i < 250; i++)
    await from.cell(`k${i}`).compareAndSet(0, 'x'.repeat(i < 3 ? 600_000 : 1));
  expect(await copy(from.backend, to.backend)).toEqual({ records: 250, holders: 0 });
  expect(await keysOf(to)).toEqual(await keysOf(from));
  await expect(copy(from.backend, to.backend)).rejects.toThrow('--into-non-empty');
});

test('a copied lock stays held for its remaining time, and the next token is higher', async () => {
  const clock = new ManualClock();
  const [from, to] = [await open({ clock }), await open({ clock })];
  await from.cooldown('a', '1h');
  clock.advance(1_800_000);
  const { lastToken, backendId } = await from.backend.status();
  await copy(from.backend, to.backend);
  clock.advance(1_799_000);
  expect(await to.tryAcquire('a')).toBeUndefined();
  clock.advance(2_000);
  const grant = await to.acquire('a');
  expect([grant.token > lastToken, grant.backendId]).toEqual([true, backendId]);
});

test("doesn't copy records that are tied to a session", async () => {
  const [from, to] = [await open(), await open()];
  from.reportRejection({ guard: 'file', resource: 'a', token: 1 });
  await (await from.group('g').join()).release();
  await runOnce(from, 'a/b');
  await expect.poll(() => keysOf(from)).toHaveLength(3);
  await copy(from.backend, to.backend);
  expect(await keysOf(to)).toEqual(['.holdfast/schedule/a%2Fb']);
});

test.each<[string, (locks: LockClient) => Promise<unknown>]>([
  ['a lock is granted', (locks) => locks.withLock('a', () => {})],
  ['a record is written', (locks) => locks.cell('k').update(() => 'new')],
  ['a record is deleted', (locks) => locks.transact((at) => at.delete('k'))],
])('the copy fails if %s while it runs', async (_, change) => {
  const [from, to] = [await open(), await open()];
  await from.cell('k').update(() => 'old');
  vi.spyOn(to.backend, 'renew').mockImplementationOnce(async () => void (await change(from)));
  await expect(copy(from.backend, to.backend)).rejects.toMatchObject({ code: 'conflict' });
});
