/** Tests how waits are reported to the caller and the log. */

import { expect, it, vi } from 'vitest';
import { EXCLUSIVE, LOCKS, setUp } from '#support/clients.ts';
import { trackSettlement } from '../../../../test/suites/primitives/world.ts';
import { sleep } from '../base/clock.ts';
import { SUMMARY_EVERY_MS } from './report/summaries.ts';

it.each(LOCKS)(
  '`onWait` of %s is told who holds the lock, and is called again when the queue moves',
  async (_, take) => {
    const { locks, other, pass } = await setUp();
    const held = await take(other);
    const onWait = vi.fn();
    for (const options of [{}, { onWait }]) trackSettlement(take(locks, options));
    await pass(3_000);
    await held.release();
    await pass(3_000);
    expect(onWait.mock.calls).toMatchObject([
      [{ ahead: 2, holder: { holder: 'other', heldSinceMs: expect.any(Number) } }],
      [{ ahead: 1, holder: { holder: 'locks' } }],
    ]);
  },
);

it.each(EXCLUSIVE)('a long wait for %s is logged once', async (_, take) => {
  const { locks, other, pass, logged } = await setUp();
  await take(other);
  trackSettlement(take(locks));
  await pass(15_000);
  expect(logged).toEqual([expect.stringMatching(/^Waiting for "a".*, held by other since/)]);
});

it('calls that wait for the same lock share the reads that report who holds it', async () => {
  const { locks, link, pass } = await setUp();
  await locks.acquire('a');
  const reads = vi.spyOn(link, 'queues');
  const places: number[] = [];
  const calls = Array.from({ length: 300 }, () =>
    trackSettlement(locks.acquire('a', { onWait: ({ ahead }) => places.push(ahead) })),
  );
  await pass();
  expect(places.toSorted((a, b) => a - b)).toEqual(calls.map((_, at) => at + 1));
  expect(reads.mock.calls.length).toBeLessThan(5);
});

it("a wait continues when `onWait` rejects, and doesn't leak a timer", async () => {
  const { locks, clock, pass } = await setUp();
  const held = await locks.acquire('a');
  const timers = clock.pending;
  const onWait = () => held.release().then(() => Promise.reject(new Error('the listener failed')));
  expect((await locks.acquire('a', { onWait, waitTimeout: '1m' })).held).toBe(true);
  await pass(SUMMARY_EVERY_MS);
  expect(clock.pending).toBe(timers);
});

it('a wait that times out names the holder, even if the backend has high latency', async () => {
  const { locks, other, link, clock, pass } = await setUp();
  await other.acquire('a');
  const read = link.queues.bind(link);
  vi.spyOn(link, 'queues').mockImplementation(async (...args) => {
    await sleep(clock, 300);
    return await read(...args);
  });
  const call = trackSettlement(locks.acquire('a', { waitTimeout: '2s' }));
  await pass(2_100);
  expect(call.error).toMatchObject({
    code: 'not-acquired',
    message: expect.stringContaining('held by other'),
  });
});

it('many calls that wait for the same lock produce only one log message', async () => {
  const { locks, other, link, pass, logged } = await setUp();
  await other.acquire('a');
  const reads = vi.spyOn(link, 'queues');
  for (let i = 0; i < 100; i++) trackSettlement(locks.acquire('a', { waitTimeout: '5s' }));
  await pass(6_000);
  expect(logged).toHaveLength(1);
  for (const [query] of reads.mock.calls) expect(query).toMatchObject({ needsWaiters: false });
});
