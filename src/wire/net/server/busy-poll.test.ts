import { expect, onTestFinished, test, vi } from 'vitest';
import { ManualClock } from '../../../base/clock.ts';
import { BusyPoll } from './busy-poll.ts';

/** `turn` runs one turn of the event loop, and returns the number of polls that keep it awake. */
function start(durationMs: number) {
  const clock = new ManualClock();
  const poll = new BusyPoll(clock, durationMs);
  const polls: (() => void)[] = [];
  const spy = vi.spyOn(globalThis, 'setImmediate');
  spy.mockImplementation(((run: () => void) => void polls.push(run)) as never);
  onTestFinished(() => spy.mockRestore());
  const activeAfter = (...pausesMs: number[]): void => {
    for (const ms of pausesMs) {
      clock.advance(ms);
      poll.onActivity();
    }
  };
  const turn = (afterMs = 0): number => {
    clock.advance(afterMs);
    for (const run of polls.splice(0)) run();
    return polls.length;
  };
  return { activeAfter, turn };
}

test('requests that are far apart let the event loop sleep', () => {
  const { activeAfter, turn } = start(2);
  activeAfter(0, 3, 3);
  expect(turn()).toBe(0);
});

test('close requests start one poll, which ends after the duration and can start again', () => {
  const { activeAfter, turn } = start(2);
  activeAfter(0, 2);
  expect(turn()).toBe(1);
  activeAfter(1, 1);
  expect([turn(), turn(2), turn(1)]).toEqual([1, 1, 0]);
  activeAfter(0, 1, 1);
  expect(turn()).toBe(1);
});

test('a duration of 0 turns polling off', () => {
  const { activeAfter, turn } = start(0);
  activeAfter(0, 0);
  expect(turn()).toBe(0);
});
