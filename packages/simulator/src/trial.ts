/**
 * Runs an algorithm once under random faults that it claims to tolerate, and reports violations.
 */
import { type Random, seededRandom } from '../../holdfast/src/base/random.ts';
import type { KnownAlgorithm } from './catalog.ts';
import { findProblems, type Problem } from './checks/problems.ts';
import { type Outcome, simulate } from './simulate.ts';
import { constant, uniform } from './world/laws.ts';
import { type Links, links } from './world/network.ts';
import { type FaultKind, randomFaults } from './world/random-faults.ts';
import type { Setup } from './world/setup.ts';

const DELAY_MS_MAX = 10;
/** A timeout that's longer than two round trips plus their durable writes. */
const PATIENCE_MS = 100;
const FAULTS_END_MS = 1_500;
/**
 * How long to let a group recover. The short wait is usually enough. If not, we retry with the long
 * one, which allows for expiring leases, new elections, and a turn for every member.
 */
const RECOVERIES_MS = [1_000, 6_000];

const FAULT_KINDS: readonly FaultKind[] = ['crash', 'pause', 'sleep', 'partition'];
const SIZES = [3, 4, 5];

export function randomSetup(entry: KnownAlgorithm, seed: number): Setup {
  const random = seededRandom(seed);
  const members = random.pick(entry.sizes?.slice(0, 2) ?? SIZES);
  const kinds = FAULT_KINDS.filter((kind) => entry.tolerates.includes(kind) && random.chance(0.5));
  return {
    algorithm: entry.make(PATIENCE_MS, members),
    members,
    medium: links(randomLinks(entry, random)),
    workload: {
      requests: 'each-member',
      ...(entry.requesters && { requesters: entry.requesters }),
      thinkMs: uniform(0, 200),
      holdMs: entry.purpose === 'lock' ? uniform(1, 50) : constant(Number.POSITIVE_INFINITY),
    },
    resource: { delayMs: constant(1), checksTokens: true },
    faults: randomFaults({ kinds, members, untilMs: FAULTS_END_MS, count: 4 }, random),
    writeMs: random.pick([0, 1]),
    drift: 0.0004,
    seed,
  };
}

function randomLinks({ tolerates }: KnownAlgorithm, random: Random): Links {
  const isChosen = (disorder: (typeof tolerates)[number]): boolean =>
    tolerates.includes(disorder) && random.chance(0.5);
  return {
    delayMs: uniform(0.5, DELAY_MS_MAX),
    canReorder: isChosen('reordered'),
    loss: isChosen('lost') ? 0.02 : 0,
    repetition: isChosen('repeated') ? 0.05 : 0,
  };
}

/** Runs a setup and returns the violations that it finds. */
export function runTrial(entry: KnownAlgorithm, setup: Setup): Problem[] {
  let problems: Problem[] = [];
  for (const recoveryMs of RECOVERIES_MS) {
    const outcome = simulate(setup, { untilMs: FAULTS_END_MS + recoveryMs });
    problems = [...findViolations(entry, setup, outcome), ...countLeaders(entry, outcome)];
    if (problems.length === 0) break;
  }
  return problems;
}

function findViolations(
  entry: KnownAlgorithm,
  { faults = [] }: Setup,
  outcome: Outcome,
): Problem[] {
  const isElection = entry.purpose === 'election';
  // Some overlaps are expected. A paused holder can't know that its lease has expired, and a leader
  // without a lease may not have heard about its successor yet.
  const mayOverlap = entry.hasDeadline ? faults.some(({ type }) => type === 'pause') : isElection;
  return findProblems(outcome, FAULTS_END_MS)
    .filter(({ kind }) => !(kind === 'two holders' && mayOverlap))
    .filter(({ kind }) => !(kind === 'endless wait' && isElection));
}

function countLeaders({ purpose }: KnownAlgorithm, { holders, endMs }: Outcome): Problem[] {
  if (purpose === 'lock' || holders.length === 1) return [];
  return [{ kind: 'not one leader', atMs: endMs, members: holders }];
}
