/** Generates random faults of the chosen kinds, all of which are over by a given time. */
import type { Random } from '../../../holdfast/src/base/random.ts';
import type { Fault } from './setup.ts';

/** `sleep` is a pause that also stops the member's clock. */
export type FaultKind = 'crash' | 'pause' | 'sleep' | 'partition';

export interface FaultPlan {
  readonly kinds: readonly FaultKind[];
  readonly members: number;
  /** Every fault starts after time 0 and is over by this time. */
  readonly untilMs: number;
  readonly count: number;
}

export function randomFaults(plan: FaultPlan, random: Random): Fault[] {
  if (plan.kinds.length === 0) return [];
  return Array.from({ length: plan.count }, () => randomFault(plan, random)).flat();
}

function randomFault({ kinds, members, untilMs }: FaultPlan, random: Random): Fault[] {
  const [atMs, endMs] = [random.next() * untilMs, random.next() * untilMs].sort(
    (a, b) => a - b,
  ) as [number, number];
  const member = random.integer(0, members);
  const kind = random.pick(kinds);
  switch (kind) {
    case 'crash':
      return [
        { atMs, type: 'crash', member },
        { atMs: endMs, type: 'restart', member, memory: 'kept' },
      ];
    case 'partition': {
      const sides: number[][] = [[], []];
      for (let id = 0; id < members; id++) random.pick(sides).push(id);
      return [
        { atMs, type: 'partition', groups: sides },
        { atMs: endMs, type: 'partition', groups: [] },
      ];
    }
    default: {
      const clock = kind === 'sleep' ? 'stops' : 'runs';
      return [{ atMs, type: 'pause', member, forMs: endMs - atMs, clock }];
    }
  }
}
