/** Tests which operations are batched together, and how delayed duplicates are handled. */
import { expect, it, vi } from 'vitest';
import { GRANTS, NEVER_ARRIVES, setUp, TTL_MS } from '#support/clients.ts';
import { LIMITS } from '../../backend/contract.ts';
import { delay, onMethod } from '../../testing/verdicts.ts';

it("concurrent calls share batches, up to the backend contract's size limits", async () => {
  const { locks, link } = await setUp();
  const apply = vi.spyOn(link, 'apply');
  await Promise.all(Array.from({ length: 300 }, (_, i) => locks.acquire(`l${i}`)));
  const half = 'x'.repeat(LIMITS.batchBytes / 2);
  await Promise.all(['a', 'b'].map((key) => locks.cell(key).compareAndSet(0, half)));
  await expect(locks.cell('c').compareAndSet(0, half + half)).rejects.toMatchObject({
    code: 'request-too-large',
  });
  expect(apply.mock.calls.map(([{ operations }]) => operations.length)).toEqual([256, 44, 1, 1]);
});

it('an operation that is cancelled before it was sent is rejected, and never sent', async () => {
  const { locks, link, pass, finish } = await setUp();
  link.inject(onMethod('apply', delay(500)));
  const first = locks.cell('first').compareAndSet(0, 'x');
  await pass();
  await expect(
    finish(locks.cell('second').compareAndSet(0, 'x', { waitTimeout: 100 }), 100),
  ).rejects.toMatchObject({ outcome: 'rejected' });
  await finish(first);
  await pass(1_000);
  expect(await locks.cell('second').get()).toBeUndefined();
});

it('a session is given up if a batch never gets a response, even though its renewals succeed', async () => {
  const { locks, other, link, finish } = await setUp();
  const [released, kept] = [await locks.acquire('a'), await locks.acquire('b')];
  link.inject(onMethod('apply', NEVER_ARRIVES));
  void released.release();
  await finish(other.acquire(['a', 'b']), 3 * TTL_MS);
  expect(kept.lossReason).toBe('unreachable');
});

it.each(['goes on', 'has ended'])(
  'replaying a batch changes nothing if its session %s',
  async (what) => {
    const { locks, other, backend, link, queues } = await setUp();
    const apply = vi.spyOn(link, 'apply');
    const held = await other.acquire('held');
    await other.cell('x').compareAndSet(0, 'theirs');
    expect(await locks.tryAcquire(['held', 'free'])).toBeUndefined();
    for (const [, take] of GRANTS) await (await take(locks)).release();
    await locks.unique('name').claim('me');
    await locks.unique('name').release('me');
    await locks.barrier('gate').hold();
    await locks.barrier('gate').release();
    await locks.counter('c').add(1);
    expect(await locks.cell('x').compareAndSet(0, 'ours')).toBeUndefined();
    await held.release();
    await other.transact((transaction) => transaction.delete('x'));
    if (what === 'has ended') await locks.close();
    const readAll = () => Promise.all([queues(), backend.records({ prefix: '', limit: 100 })]);
    const before = await readAll();
    expect(apply.mock.calls.length).toBeGreaterThan(15);
    for (const [batch] of apply.mock.calls) {
      await backend.apply(batch).catch(() => {});
      expect(await readAll()).toEqual(before);
    }
  },
);
