/** Measures what an algorithm costs in a given situation, and what goes wrong under faults. */
import type { KnownAlgorithm } from '../catalog.ts';
import { measureCost } from '../measure.ts';
import { type Outcome, simulate } from '../simulate.ts';
import type { Cost } from '../theory/costs.ts';
import {
  faultsEndMs,
  mediumOf,
  patienceMs,
  RECOVERY,
  type Situation,
  setupWithFaults,
} from './situation.ts';

export interface Damage {
  readonly runs: number;
  /** The number of runs in which the resource accepted a stale write. */
  readonly unsafe: number;
  /** The number of runs in which members were still waiting long after the last fault. */
  readonly stuck: number;
  /** The number of runs in which the majority was blocked during a partition. */
  readonly halted: number;
}

export const RUNS = 12;
/** We cap the group size, because larger groups are slow to simulate and fail in the same ways. */
const TESTED_MEMBERS_MAX = 16;

export function runWithFaults(entry: KnownAlgorithm, situation: Situation): Damage {
  const group = { ...situation, members: Math.min(situation.members, TESTED_MEMBERS_MAX) };
  const endMs = faultsEndMs(group);
  const untilMs = endMs + RECOVERY * patienceMs(group);
  const outcomes = Array.from({ length: RUNS }, (_, seed) =>
    simulate(setupWithFaults(entry, group, seed), { untilMs }),
  );
  const isStuck = ({ progress }: Outcome): boolean =>
    [...progress.waiting.values()].some((sinceMs) => sinceMs <= endMs);
  return {
    runs: RUNS,
    unsafe: outcomes.filter(({ exclusion }) => exclusion.staleEffects.length > 0).length,
    stuck: outcomes.filter(isStuck).length,
    halted: outcomes.filter((_, seed) => haltsMajority(entry, group, seed)).length,
  };
}

/**
 * Returns whether a partition blocks the majority side. The run has no other faults, because a
 * crash on top of the partition could leave neither side with a majority.
 */
function haltsMajority(entry: KnownAlgorithm, situation: Situation, seed: number): boolean {
  if (!situation.troubles.includes('partition')) return false;
  const setup = setupWithFaults(entry, { ...situation, troubles: ['partition'] }, seed);
  const cutOff = setup.faults!.flatMap((fault) =>
    fault.type === 'partition' ? fault.groups.flat() : [],
  );
  if (2 * cutOff.length >= situation.members) return false;
  const untilMs = faultsEndMs(situation);
  const { waiting } = simulate(setup, { untilMs }).progress;
  return setup.workload.requesters!.every(
    (id) => cutOff.includes(id) || (waiting.get(id) ?? untilMs) < untilMs / 2,
  );
}

export function measureEntry(entry: KnownAlgorithm, situation: Situation): Cost {
  const { members, load, delayMs } = situation;
  // Under light load, use very long leases so that renewals don't add to the cost.
  const deadlineMs = patienceMs(situation) * (load === 'light' ? 1e6 : 1);
  const algorithm = entry.make(deadlineMs, members);
  const changes = { algorithm, medium: mediumOf(situation) };
  const { errors: _, ...cost } = measureCost(entry, load, {
    members,
    delayMs,
    writeMs: 0,
    changes,
  });
  return cost;
}
