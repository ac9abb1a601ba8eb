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
import type { Setup, Workload } from './world/setup.ts';
import { World } from './world/world.ts';

export interface MeasuredCost extends Cost {
  /** The margin of error for a measured mean, at 99.9% confidence. */
  readonly errors: Cost;
}

/** A cyclic order in which each ordered pair of members occurs exactly once: 0 0 1 0 2 1 1 2 2 for three. */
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
      // So long that all messages have arrived before the release, and before the next request.
      const pause = constant(4 * Math.max(members, 16) * delayMs);
      const requesters = everyPair(members);
      return { requests: 'in-turn', requesters, thinkMs: pause, holdMs: pause };
    }
    case 'saturated':
      return { requests: 'each-member', thinkMs: constant(0), holdMs: constant(delayMs / 8) };
    case 'two':
      // Both members ask while the other one holds the lock.
      return {
        requests: 'each-member',
        requesters: [0, 1],
        thinkMs: constant(8 * delayMs),
        holdMs: constant(16 * delayMs),
      };
  }
}

/** How many entries come before the measurement, and how many belong to it. */
function periodOf(load: Load, members: number): readonly [number, number] {
  // Light: only the first entry does not follow another one. Saturated: the order of the members settles first.
  if (load === 'light') return [1, members ** 2];
  return load === 'two' ? [4, 8] : [4 * members, 4 * members];
}

export interface MeasuredGroup extends Group {
  /** For instance another medium. */
  readonly changes?: Partial<Setup>;
}

export function measureCost(entry: KnownAlgorithm, load: Load, group: MeasuredGroup): MeasuredCost {
  const { members, delayMs, writeMs, isRandom, changes } = group;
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
      // So long that no timer ends during the measurement.
      algorithm: entry.make(1_000 * members ** 3 * delayMs, members),
      members,
      medium: links({
        delayMs: isRandom ? exponential(delayMs) : constant(delayMs),
        canReorder: entry.tolerates.includes('reordered'),
      }),
      workload: workloadOf(load, group),
      writeMs,
      seed: 1,
      ...changes,
    },
    { group: observe },
  );
  /** Under light load, until the next request, when all messages of the entry have arrived. */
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
