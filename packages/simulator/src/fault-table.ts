/** Runs a lock algorithm with one kind of fault, and counts the runs in which something goes wrong. */
import { type Random, seededRandom } from '../../holdfast/src/base/random.ts';
import type { KnownAlgorithm } from './catalog.ts';
import { allMembers } from './machine.ts';
import { type Outcome, simulate } from './simulate.ts';
import { constant, uniform } from './world/laws.ts';
import { links } from './world/network.ts';
import type { Fault, Setup } from './world/setup.ts';

/** The kinds of fault. With `leave`, members disappear permanently, except for the first three. */
export const TROUBLES = ['crash', 'pause', 'sleep', 'partition', 'loss', 'leave'] as const;
export type Trouble = (typeof TROUBLES)[number];

export interface Damage {
  /** The number of runs in which the resource accepted a stale write. */
  readonly unsafe: number;
  /** The number of runs in which members were still waiting long after the last fault. */
  readonly stuck: number;
  /** The number of runs in which the majority was blocked during a partition. */
  readonly halted: number;
}

export const RUNS = 12;
const MEMBERS = 5;
const PAUSES = 6;
const DELAY_MS = 10;
/** A timeout that's longer than any response takes when nothing fails. */
const PATIENCE_MS = 4 * DELAY_MS;
const FAULTS_END_MS = 90 * PATIENCE_MS;
const RECOVERY_MS = 80 * PATIENCE_MS;

export function runWithFaults(entry: KnownAlgorithm, trouble: Trouble): Damage {
  const setups = Array.from({ length: RUNS }, (_, seed) => setUp(entry, trouble, seed));
  const untilMs = FAULTS_END_MS + RECOVERY_MS;
  const outcomes = setups.map((setup) => simulate(setup, { untilMs }));
  const isStuck = ({ progress }: Outcome): boolean =>
    [...progress.waiting.values()].some((sinceMs) => sinceMs <= FAULTS_END_MS);
  return {
    unsafe: outcomes.filter(({ exclusion }) => exclusion.staleEffects.length > 0).length,
    stuck: outcomes.filter(isStuck).length,
    halted: trouble === 'partition' ? setups.filter(haltsMajority).length : 0,
  };
}

function haltsMajority(setup: Setup): boolean {
  const cutOff = setup.faults!.flatMap((fault) =>
    fault.type === 'partition' ? fault.groups.flat() : [],
  );
  const { waiting } = simulate(setup, { untilMs: FAULTS_END_MS }).progress;
  return setup.workload.requesters!.every(
    (id) => cutOff.includes(id) || (waiting.get(id) ?? FAULTS_END_MS) < FAULTS_END_MS / 2,
  );
}

function setUp(entry: KnownAlgorithm, trouble: Trouble, seed: number): Setup {
  const members = entry.sizes?.find((size) => size >= MEMBERS) ?? MEMBERS;
  return {
    algorithm: entry.make(PATIENCE_MS, members),
    members,
    medium: links({ delayMs: constant(DELAY_MS), loss: trouble === 'loss' ? 0.02 : 0 }),
    workload: {
      requests: 'each-member',
      requesters: requestersOf(members),
      // Keep the lock busy nearly all the time, so that pauses are likely to hit a holder.
      thinkMs: uniform(0, PATIENCE_MS / 2),
      holdMs: uniform(PATIENCE_MS / 2, 1.5 * PATIENCE_MS),
    },
    resource: { delayMs: constant(DELAY_MS), checksTokens: true },
    seed,
    faults: makeFaults(trouble, { members, seed }, seededRandom(seed)),
  };
}

/**
 * Picks the three highest-numbered members, because some algorithms give the lowest ones special
 * roles.
 */
function requestersOf(members: number): number[] {
  return [members - 1, members - 2, members - 3];
}

function makeFaults(
  trouble: Trouble,
  { members, seed }: Pick<Setup, 'members' | 'seed'>,
  random: Random,
): Fault[] {
  const atMs = (10 + 5 * random.next()) * PATIENCE_MS;
  const everyone = allMembers({ members });
  switch (trouble) {
    case 'loss':
      return [];
    case 'crash':
      // Each seed crashes a different member, which never restarts.
      return [{ atMs, type: 'crash', member: seed % members }];
    case 'leave':
      return everyone
        .filter((member) => member > 2 && member % 4 === seed % 4)
        .map((member) => ({ atMs, type: 'crash', member }));
    case 'partition':
      return [
        { atMs, type: 'partition', groups: [everyone.filter((id) => id % 3 === seed % 3)] },
        { atMs: FAULTS_END_MS, type: 'partition', groups: [] },
      ];
    default:
      // Pause members one at a time, so that the rest of the group keeps working.
      return Array.from({ length: PAUSES }, (_, i) => ({
        atMs: atMs + 12 * i * PATIENCE_MS,
        type: 'pause',
        member: random.pick(requestersOf(members)),
        forMs: 10 * PATIENCE_MS,
        clock: trouble === 'sleep' ? 'stops' : 'runs',
      }));
  }
}
