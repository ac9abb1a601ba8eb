import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { DeadlineTimer } from './deadline-timer.ts';

test('the limit of a turn holds if the timer fires several times in it', async () => {
  const clock = new ManualClock();
  const timer = new DeadlineTimer(clock, 2);
  const onDeadline = vi.fn();
  const now = clock.now();
  for (const ms of [50, 150, 250])
    timer.add({ index: undefined, deadlineSlot: undefined, onDeadline }, now + ms, now);
  for (let i = 0; i < 3; i++) clock.advance(100);
  expect(onDeadline).toHaveBeenCalledTimes(2);
  await nextTurn();
  clock.advance(1);
  expect(onDeadline).toHaveBeenCalledTimes(3);
});
