/** Tests how a call's timeout is shared among the things that it waits for. */
import { expect, test } from 'vitest';
import { ManualClock } from '../base/clock.ts';
import { WaitBudget, type WaitSettings } from './wait-budget.ts';

function start(settings?: WaitSettings) {
  const clock = new ManualClock();
  const budget = new WaitBudget(clock, settings);
  const queueFor = (ms: number) =>
    budget.waitInQueue(Promise.resolve().then(() => clock.advance(ms)));
  return { clock, budget, queueFor };
}

test.each<[WaitSettings, ...(number | undefined)[]]>([
  // The limits for a lock, a turn, the pool, and a pool that isn't moving.
  [{}, undefined, undefined, undefined, 60_000],
  [{ waitTimeout: '5s' }, 5_000, 5_000, 5_000, 60_000],
  [{ waitTimeout: 0 }, 0, 0, 2_000, 60_000],
  [{ defaultWaitMs: 15_000 }, 15_000, undefined, undefined, 60_000],
  [{ isTry: true }, 0, 0, undefined, 10_000],
])('a call with %j starts with the right limit for each wait', (settings, ...limits) => {
  const { forLockMs, forTurnMs, forPool } = start(settings).budget;
  expect([forLockMs, forTurnMs, forPool.waitMs, forPool.stillMsMax]).toEqual(limits);
});

test('a call stops waiting when too little time is left for a response', () => {
  const { clock, budget } = start({ waitTimeout: '1s' });
  clock.advance(975);
  expect(budget.leftMs).toBe(25);
  clock.advance(1);
  expect(budget.leftMs).toBe(0);
});

test("time in a queue counts against the caller's timeout", async () => {
  const { budget, queueFor } = start({ waitTimeout: '5s' });
  const retries = budget.startRetryWindow();
  await queueFor(2_000);
  expect([budget.leftMs, retries.leftMs(), retries.attemptMs()]).toEqual([3_000, 3_000, 3_000]);
});

test("time in a queue doesn't count against a default timeout", async () => {
  const { clock, budget, queueFor } = start({ defaultWaitMs: 15_000 });
  const retries = budget.startRetryWindow();
  await queueFor(100_000);
  clock.advance(1_000);
  expect([budget.leftMs, retries.leftMs()]).toEqual([14_000, 14_000]);
});

test('a call without a timeout retries for a minute after it gets its locks', () => {
  const { clock, budget } = start();
  clock.advance(100_000);
  const retries = budget.startRetryWindow();
  clock.advance(10_000);
  expect([retries.leftMs(), retries.attemptMs()]).toEqual([50_000, undefined]);
});

test('a call that gets its locks at the last moment has one more second to start its transaction', () => {
  const { clock, budget } = start({ waitTimeout: '5s' });
  clock.advance(5_000);
  const retries = budget.startRetryWindow();
  expect([retries.isLastChance, retries.leftMs(), retries.attemptMs()]).toEqual([true, 1_000, 0]);
});
