import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { DeadlineTimer } from './deadline-timer.ts';

test('deadlines that pass together expire in several turns of the event loop', async () => {
  const clock = new ManualClock();
  const timer = new DeadlineTimer(clock);
  let expired = 0;
  const add = (atMs: number): void =>
    timer.add({ deadlineSlot: undefined, onDeadline: () => void expired++ }, atMs, clock.now());
  for (let i = 0; i < 1_000; i++) add(100);
  add(200);
  clock.advance(150);
  for (const wanted of [256, 512, 768, 1_000]) {
    expect(expired).toBe(wanted);
    await nextTurn();
  }
  clock.advance(150);
  expect(expired).toBe(1_001);
});

test('an earlier deadline replaces the timer, so that none is left after the stop', () => {
  const clock = new ManualClock();
  const timer = new DeadlineTimer(clock);
  for (const atMs of [5_000, 1_000])
    timer.add({ deadlineSlot: undefined, onDeadline() {} }, atMs, 0);
  expect(clock.pending).toBe(1);
  timer.stop();
  expect(clock.pending).toBe(0);
});
