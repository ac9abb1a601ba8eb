import { expect, test } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { DeadlineTimer } from './deadline-timer.ts';

test('deadlines that pass together expire in several turns of the event loop', () => {
  const perTurn: number[] = [];
  class CountingClock extends ManualClock {
    override wakeAt(atMs: number, wake: () => void): () => void {
      return super.wakeAt(atMs, () => {
        perTurn.push(0);
        wake();
      });
    }
  }
  const clock = new CountingClock();
  const timer = new DeadlineTimer(clock);
  const add = (atMs: number): void => {
    const onDeadline = (): void => {
      perTurn[perTurn.length - 1]!++;
    };
    timer.add({ deadlineSlot: undefined, onDeadline }, atMs, clock.now());
  };
  for (let i = 0; i < 1_000; i++) add(100);
  add(200);
  clock.advance(150);
  expect(perTurn).toEqual([256, 256, 256, 232]);
  clock.advance(150);
  expect(perTurn.at(-1)).toBe(1);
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
