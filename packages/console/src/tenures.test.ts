/** Tests how the timeline works out and draws the periods when each holder had a lock. */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import type { LockRequest } from '../../holdfast/src/backend/contract.ts';
import { bars, layOut, Tenures } from './tenures.ts';

function request(holder: string, token: number, more: Partial<LockRequest> = {}): LockRequest {
  return { token, generation: 0, session: holder, mode: 'exclusive', holder, ...more };
}

function summaries(tenures: Tenures, nowMs: number): string[] {
  return bars(tenures.all, nowMs).map(({ tenure, fromMs, toMs }) => {
    const end = !tenure.ended ? 'now' : tenure.endedMs === undefined ? `before ${toMs}` : toMs;
    return `${tenure.token} ${tenure.holder} ${fromMs} to ${end}`;
  });
}

test("the timeline keeps the gap between one holder's release and the next holder's start", () => {
  const tenures = new Tenures();
  tenures.observe([request('ann', 5, { sinceMs: 90, heldSinceMs: 100 })], 101);
  tenures.observe([], 200);
  tenures.observe([request('bob', 7, { sinceMs: 290, heldSinceMs: 300 })], 301);
  expect(summaries(tenures, 400)).toEqual(['5 ann 100 to 200', '7 bob 300 to now']);
});

test("if a holder's release wasn't observed, its bar ends before the next holder's begins", () => {
  const tenures = new Tenures();
  tenures.observe([request('ann', 5, { heldSinceMs: 100 })], undefined);
  tenures.observe([request('bob', 7, { heldSinceMs: 300 })], undefined);
  tenures.observe([], undefined);
  expect(summaries(tenures, 400)).toEqual(['5 ann 100 to before 300', '7 bob 300 to before 400']);
});

test("a waiter's bar begins when it's first seen holding the lock", () => {
  const tenures = new Tenures();
  tenures.observe([request('ann', 5, { heldSinceMs: 100 })], 100);
  tenures.observe([request('bob', 6, { sinceMs: 150 })], 200);
  expect(summaries(tenures, 250)).toEqual(['5 ann 100 to 200', '6 bob 200 to now']);
  expect(tenures.all[1]).toMatchObject({ sinceMs: 150 });
});

test('a session that acquires the lock again gets another bar on the timeline', () => {
  const tenures = new Tenures();
  for (const [token, atMs] of [
    [5, 100],
    [7, 300],
  ] as const) {
    tenures.observe([request('ann', token, { heldSinceMs: atMs })], atMs);
    tenures.observe([], atMs + 50);
  }
  expect(summaries(tenures, 400)).toEqual(['5 ann 100 to 150', '7 ann 300 to 350']);
});

test('an unknown start time stays unknown when the same holder is seen again', () => {
  const tenures = new Tenures();
  tenures.observe([request('ann', 5)], undefined);
  tenures.observe([request('ann', 5)], 150);
  expect(bars(tenures.all, 200)).toMatchObject([
    { fromMs: Number.NEGATIVE_INFINITY, toMs: 200, estimated: true, tenure: { ended: false } },
  ]);
  tenures.observe([request('bob', 6, { sinceMs: 150 })], 250);
  expect(summaries(tenures, 300)).toEqual(['5 ann -Infinity to 250', '6 bob 250 to now']);
});

test("readers can overlap, so a new reader doesn't imply that an earlier one had finished", () => {
  const tenures = new Tenures();
  const ann = request('ann', 5, { mode: 'shared', sinceMs: 90, heldSinceMs: 100 });
  const bob = request('bob', 6, { mode: 'shared', sinceMs: 290, heldSinceMs: 300 });
  for (const holders of [[ann], [ann, bob], [bob]]) tenures.observe(holders, undefined);
  expect(summaries(tenures, 400)).toEqual(['5 ann 100 to before 400', '6 bob 300 to now']);
});

test('a bar with an unknown end extends to the next known start time', () => {
  const tenures = new Tenures();
  for (const token of [5, 7]) tenures.observe([request('ann', token)], undefined);
  tenures.observe([request('bob', 9, { heldSinceMs: 300 })], undefined);
  expect(summaries(tenures, 400)).toEqual([
    '5 ann -Infinity to before 300',
    '7 ann -Infinity to before 300',
    '9 bob 300 to now',
  ]);
});

test("no timeline bar overlaps an exclusive holder's bar, even with inconsistent timestamps", async () => {
  const time = fc.option(fc.nat(120), { nil: undefined });
  const holds = fc.array(fc.tuple(fc.constantFrom('exclusive', 'shared'), time, time));
  await fc.assert(
    fc.property(holds, (all) => {
      const tenures = new Tenures();
      for (const [token, [mode, heldSinceMs, seenMs]] of all.entries())
        tenures.observe([{ token, generation: 0, session: 's', mode, heldSinceMs }], seenMs);
      const extents = layOut(bars(tenures.all, 100), (ms) => Math.max(0, ms));
      const isShared = (at: number) => all[at]![0] === 'shared';
      return extents.every(({ right }, i) =>
        extents.every(({ left }, j) => j <= i || right <= left || (isShared(i) && isShared(j))),
      );
    }),
  );
});
