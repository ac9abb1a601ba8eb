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
  /** In how many runs the resource accepted a stale write. */
  readonly unsafe: number;
  /** In how many runs members still waited long after the last fault. */
  readonly stuck: number;
  /** In how many runs the majority was blocked during a partition. */
  readonly halted: number;
}

export const RUNS = 12;
/** More members would make the runs slow, and fail in the same way. */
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

/** The partition is the only fault of this run, because a crash beside it may leave no majority. */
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
  // Under light load, deadlines are so late that renewals do not count.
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
