/**
 * Tests how simulated hosts handle durable writes, crashes, pauses, partitions, and clock drift.
 */

import { expect, test } from 'vitest';
import { type Algorithm, send, setTimer, write } from '../machine.ts';
import type { TraceEvent } from './events.ts';
import { constant } from './laws.ts';
import { links } from './network.ts';
import type { Fault, Setup } from './setup.ts';
import { World } from './world.ts';

/**
 * A toy algorithm. Member 0 durably counts how often it has started, and sends that count to member
 * 1. Both set a timer for 100 ms.
 */
const counter: Algorithm<{ id: number; starts: number }, { type: string }, number> = {
  start: ({ id }, record = 0) => ({ id, starts: record + 1 }),
  step({ id, starts }, input, now) {
    if (input.type !== 'start') return [];
    const alarm = setTimer('alarm', now + 100);
    return id === 0 ? [alarm, write(starts), send(1, { type: `${starts}` })] : [alarm];
  },
};

/**
 * Runs the toy algorithm, and returns its receive and timer events in the form `time type member`.
 */
function run(faults: readonly Fault[], changes: Partial<Setup> = {}): string[] {
  const events: string[] = [];
  const record = (event: TraceEvent): void => {
    const member = 'member' in event ? event.member : 'to' in event ? event.to : undefined;
    const type = event.type === 'receive' ? `receive ${event.message.type}` : event.type;
    if (/receive|timer/.test(type)) events.push(`${event.atMs} ${type} ${member}`);
  };
  const world = new World(
    {
      algorithm: counter,
      members: 2,
      medium: links({ delayMs: constant(10) }),
      workload: {
        requests: 'each-member',
        requesters: [],
        thinkMs: constant(0),
        holdMs: constant(0),
      },
      writeMs: 5,
      seed: 1,
      faults,
      ...changes,
    },
    { group: record, detail: record },
  );
  while (world.step());
  return events;
}

test("a message that follows a durable write isn't sent until the write finishes", () => {
  expect(run([])).toEqual(['15 receive 1 1', '100 timer 0', '100 timer 1']);
});

test('a crash loses timers and an unfinished write, but keeps the durable record', () => {
  const restart = (atMs: number, memory: 'kept' | 'lost' = 'kept'): readonly Fault[] => [
    { atMs, type: 'crash', member: 0 },
    { atMs: 50, type: 'restart', member: 0, memory },
  ];
  const after = ['100 timer 1', '150 timer 0'];
  expect(run(restart(20))).toEqual(['15 receive 1 1', '65 receive 2 1', ...after]);
  expect(run(restart(20, 'lost'))).toEqual(['15 receive 1 1', '65 receive 1 1', ...after]);
  expect(run(restart(4))).toEqual(['65 receive 1 1', ...after]);
});

test('a pause delays messages and timers, and stopping the clock delays timers further', () => {
  const pause = (clock: 'runs' | 'stops'): Fault => ({
    atMs: 12,
    type: 'pause',
    member: 1,
    forMs: 200,
    clock,
  });
  expect(run([pause('runs')])).toEqual(['100 timer 0', '212 receive 1 1', '212 timer 1']);
  expect(run([pause('stops')])).toEqual(['100 timer 0', '212 receive 1 1', '300 timer 1']);
});

test('no message passes between the sides of a partition', () => {
  const faults: Fault[] = [{ atMs: 1, type: 'partition', groups: [[0], [1]] }];
  expect(run(faults)).toEqual(['100 timer 0', '100 timer 1']);
});

test('clocks run at different rates, within the limits of their drift', () => {
  const times = run([], { drift: 0.01 }).map((event) => Number.parseFloat(event));
  const [, first = 0, second = 0] = times;
  expect(first).not.toBe(second);
  for (const time of [first, second]) expect(Math.abs(time - 100)).toBeLessThanOrEqual(1.02);
});
