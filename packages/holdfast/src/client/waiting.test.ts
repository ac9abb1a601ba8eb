/** What the caller and the log learn about a wait. */

import { expect, it, vi } from 'vitest';
import { trackSettlement } from '../../../../test/suites/recipes/world.ts';
import { EXCLUSIVE, LOCKS, setUp } from '../../../../test/support/clients.ts';
import { sleep } from '../base/clock.ts';
import { SUMMARY_EVERY_MS } from './report/summaries.ts';

it.each(LOCKS)('`onWait` of %s hears of the holder, and when the queue moves', async (_, take) => {
  const { hf, other, pass } = await setUp();
  const held = await take(other);
  const onWait = vi.fn();
  for (const options of [{}, { onWait }]) trackSettlement(take(hf, options));
  await pass(3_000);
  await held.release();
  await pass(3_000);
  expect(onWait.mock.calls).toMatchObject([
    [{ ahead: 2, holder: { holder: 'other', heldSinceMs: expect.any(Number) } }],
    [{ ahead: 1, holder: { holder: 'hf' } }],
  ]);
});

it.each(EXCLUSIVE)('a long wait for %s is logged once', async (_, take) => {
  const { hf, other, pass, logged } = await setUp();
  await take(other);
  trackSettlement(take(hf));
  await pass(15_000);
  expect(logged).toEqual([expect.stringMatching(/^waiting for "a".*, behind other since/)]);
});

it('calls that wait for one lock share the reads for their reports', async () => {
  const { hf, link, pass } = await setUp();
  await hf.lock('a').acquire();
  const reads = vi.spyOn(link, 'queues');
  const places: number[] = [];
  const calls = Array.from({ length: 300 }, () =>
    trackSettlement(hf.lock('a').acquire({ onWait: ({ ahead }) => places.push(ahead) })),
  );
  await pass();
  expect(places.toSorted((a, b) => a - b)).toEqual(calls.map((_, at) => at + 1));
  expect(reads.mock.calls.length).toBeLessThan(5);
});

it('a wait goes on when `onWait` rejects, and leaves no timer behind', async () => {
  const { hf, clock, pass } = await setUp();
  const held = await hf.lock('a').acquire();
  const timers = clock.pending;
  const onWait = () => held.release().then(() => Promise.reject(new Error('the listener failed')));
  expect((await hf.lock('a').acquire({ onWait, wait: '1m' })).held).toBe(true);
  await pass(SUMMARY_EVERY_MS);
  expect(clock.pending).toBe(timers);
});

it('a wait that times out names the holder, also if the engine is far away', async () => {
  const { hf, other, link, clock, pass } = await setUp();
  await other.lock('a').acquire();
  const read = link.queues.bind(link);
  vi.spyOn(link, 'queues').mockImplementation(async (...args) => {
    await sleep(clock, 300);
    return await read(...args);
  });
  const call = trackSettlement(hf.lock('a').acquire({ wait: '2s' }));
  await pass(2_100);
  expect(call.error).toMatchObject({
    code: 'not-acquired',
    message: expect.stringContaining('held by other'),
  });
});

it('the calls that wait for one name are logged once, and read only the holder', async () => {
  const { hf, other, link, pass, logged } = await setUp();
  await other.lock('a').acquire();
  const reads = vi.spyOn(link, 'queues');
  for (let i = 0; i < 100; i++) trackSettlement(hf.lock('a').acquire({ wait: '5s' }));
  await pass(6_000);
  expect(logged).toHaveLength(1);
  for (const [query] of reads.mock.calls) expect(query).toMatchObject({ needsWaiters: false });
});
