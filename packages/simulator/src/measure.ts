/**
 * Measures what it costs to acquire a lock. Requests are ordered so that each member follows every
 * other member equally often. With constant delays, that makes the result match theory exactly, not
 * just on average.
 */
import type { KnownAlgorithm } from './catalog.ts';
import type { Cost, Group, Load } from './theory/costs.ts';
import type { GroupEvent } from './world/events.ts';
import { constant, exponential } from './world/laws.ts';
import { links } from './world/network.ts';
import type { Workload } from './world/setup.ts';
import { World } from './world/world.ts';

export interface MeasuredCost extends Cost {
  /** The margin of error for a measured mean, at 99.9% confidence. */
  readonly errors: Cost;
}

/**
 * Returns a cyclic sequence that contains each ordered pair of members exactly once. For three
 * members, it's 0 0 1 0 2 1 1 2 2.
 */
function everyPair(members: number): number[] {
  const order: number[] = [];
  for (let a = 0; a < members; a++) {
    order.push(a);
    for (let b = a + 1; b < members; b++) order.push(a, b);
  }
  return order;
}

function workloadOf(load: Load, { members, delayMs }: Group): Workload {
  switch (load) {
    case 'light': {
      // Pause long enough for all messages to arrive before each release and before the next
      // request.
      const pause = constant(4 * Math.max(members, 16) * delayMs);
      const requesters = everyPair(members);
      return { requests: 'in-turn', requesters, thinkMs: pause, holdMs: pause };
    }
    case 'saturated':
      return { requests: 'each-member', thinkMs: constant(0), holdMs: constant(delayMs / 8) };
    case 'two':
      // Time the requests so that each member asks while the other holds the lock.
      return {
        requests: 'each-member',
        requesters: [0, 1],
        thinkMs: constant(8 * delayMs),
        holdMs: constant(16 * delayMs),
      };
  }
}

/** Returns how many acquisitions to skip as a warm-up, and how many to measure. */
function periodOf(load: Load, members: number): readonly [number, number] {
  // Under light load, we only skip the first acquisition, because it has no predecessor. Under
  // contention, we wait for the members to settle into an order.
  if (load === 'light') return [1, members ** 2];
  return load === 'two' ? [4, 8] : [4 * members, 4 * members];
}

export function measureCost(entry: KnownAlgorithm, load: Load, group: Group): MeasuredCost {
  const { members, delayMs, writeMs, isRandom } = group;
  const [skipped, count] = periodOf(load, members);
  const waitsMs: number[] = [];
  let sinceMs = 0;
  let requests = 0;
  const observe = ({ type, atMs }: GroupEvent): void => {
    if (type === 'request') requests++;
    if (type === 'enter') waitsMs.push(atMs - sinceMs);
    else if (type === (load === 'light' ? 'request' : 'exit')) sinceMs = atMs;
  };
  const world = new World(
    {
      // Use huge timeouts, so that no timer fires during the measurement.
      algorithm: entry.make(1_000 * members ** 3 * delayMs, members),
      members,
      medium: links({
        delayMs: isRandom ? exponential(delayMs) : constant(delayMs),
        canReorder: entry.tolerates.includes('reordered'),
      }),
      workload: workloadOf(load, group),
      writeMs,
      seed: 1,
    },
    { group: observe },
  );
  /**
   * Runs until there have been this many acquisitions. Under light load, it continues until the
   * next request, so that the last acquisition's messages are all counted.
   */
  const runTo = (entries: number): void => {
    const isReached = (): boolean =>
      load === 'light' ? requests > entries : world.entries >= entries;
    while (!isReached() && world.step());
  };
  runTo(skipped);
  const before = { ...world.traffic };
  runTo(skipped + count);
  const { messages, transmissions } = world.traffic;
  const waits = waitsMs.slice(skipped, skipped + count);
  return {
    messages: (messages - before.messages) / count,
    transmissions: (transmissions - before.transmissions) / count,
    delayMs: mean(waits),
    errors: { messages: 0, transmissions: 0, delayMs: isRandom ? meanError(waits) : 0 },
  };
}

export function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}

/** Half the width of the 99.9% confidence interval. */
export function meanError(values: readonly number[]): number {
  const center = mean(values);
  const variance = mean(values.map((value) => (value - center) ** 2));
  return 3.29 * Math.sqrt(variance / values.length);
}
