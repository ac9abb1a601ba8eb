/**
 * Well-known mistakes, each with a small setup in which it does damage. The same setup without the mistake is the
 * control. They show that the checks of the simulator can fail.
 */
import { bully } from './algorithms/bully.ts';
import { lamport } from './algorithms/lamport.ts';
import { maekawa } from './algorithms/maekawa.ts';
import { paxosLease } from './algorithms/paxos-lease.ts';
import { projectivePlane } from './algorithms/quorums.ts';
import { raftElection } from './algorithms/raft-election.ts';
import { findProblems, type Problem } from './checks/problems.ts';
import { simulate } from './simulate.ts';
import { type Step, stepsOf } from './trace.ts';
import type { TraceEvent } from './world/events.ts';
import { constant, uniform } from './world/laws.ts';
import { links } from './world/network.ts';
import type { Setup, Workload } from './world/setup.ts';

export interface Mistake {
  readonly name: string;
  readonly damage: Problem['kind'];
  readonly about: string;
  /** A seed with a short trace. */
  readonly seed: number;
  setup(isBroken: boolean): Omit<Setup, 'seed'>;
}

/** Each of some members enters once, at a random time. */
function onceEach(withinMs: number, holdMs: number, requesters?: readonly number[]): Workload {
  return {
    requests: 'each-member',
    requestsEach: 1,
    thinkMs: uniform(0, withinMs),
    holdMs: constant(holdMs),
    ...(requesters && { requesters }),
  };
}

export const MISTAKES: readonly Mistake[] = [
  {
    name: 'Maekawa without the correction',
    about: 'An arbiter does not tell the first request in its queue that an earlier one has come.',
    damage: 'endless wait',
    seed: 2,
    setup: (isBroken) => ({
      algorithm: maekawa({ quorums: projectivePlane, isCorrected: !isBroken }),
      members: 7,
      medium: links({ delayMs: uniform(1, 30) }),
      workload: onceEach(5, 1, [0, 1, 2, 3]),
    }),
  },
  {
    name: 'Lamport without links that deliver in order',
    about: 'A reply overtakes an earlier request, so a member enters without knowing the request.',
    damage: 'two holders',
    seed: 11,
    setup: (isBroken) => ({
      algorithm: lamport,
      members: 2,
      medium: links({ delayMs: uniform(1, 20), canReorder: isBroken }),
      workload: onceEach(20, 50),
    }),
  },
  {
    name: 'Votes in volatile memory',
    about: 'A member that has started again votes a second time in the same term.',
    damage: 'repeated token',
    seed: 20,
    setup: (isBroken) => ({
      algorithm: raftElection({ timeoutMs: 100, heartbeatEveryMs: 50 }),
      members: 3,
      medium: links({ delayMs: uniform(1, 50) }),
      workload: onceEach(0, Number.POSITIVE_INFINITY, []),
      faults: [
        { atMs: 150, type: 'crash', member: 1 },
        { atMs: 151, type: 'restart', member: 1, memory: isBroken ? 'lost' : 'kept' },
      ],
    }),
  },
  {
    name: 'A timeout below the round trip',
    about: 'A member leads because no answer has come yet.',
    damage: 'two holders',
    seed: 1,
    setup: (isBroken) => ({
      algorithm: bully({ answerWithinMs: isBroken ? 15 : 21 }),
      members: 2,
      medium: links({ delayMs: constant(10) }),
      workload: onceEach(0, Number.POSITIVE_INFINITY, [0]),
    }),
  },
  {
    name: 'A lease without a fence',
    about:
      'A paused holder continues after its lease has ended, and the resource accepts its write.',
    damage: 'stale write',
    seed: 50,
    setup: (isBroken) => ({
      algorithm: paxosLease({ ttlMs: 500, retryAfterMs: 50 }),
      members: 3,
      medium: links({ delayMs: constant(5) }),
      workload: onceEach(1_000, 200, [0, 1]),
      resource: { delayMs: constant(5), checksTokens: !isBroken },
      faults: [{ atMs: 100, type: 'pause', member: 0, forMs: 1_000, clock: 'runs' }],
    }),
  },
  {
    name: 'A quorum of half',
    about: 'Two of four members suffice for a lease, so each side of a partition has a holder.',
    damage: 'two holders',
    seed: 1,
    setup: (isBroken) => ({
      algorithm: paxosLease({ ttlMs: 500, retryAfterMs: 50, ...(isBroken && { quorum: 2 }) }),
      members: 4,
      medium: links({ delayMs: constant(5) }),
      workload: onceEach(50, 100, [0, 2]),
      faults: [
        {
          atMs: 0,
          type: 'partition',
          groups: [
            [0, 1],
            [2, 3],
          ],
        },
        { atMs: 1_000, type: 'partition', groups: [] },
      ],
    }),
  },
];

const LENGTH_MS = 5_000;

/** Returns the steps until the damage is done, or `undefined` if nothing happens. */
export function findDamage(
  { setup, damage }: Mistake,
  seed: number,
  isBroken = true,
): readonly Step[] | undefined {
  const run = { ...setup(isBroken), seed };
  const outcome = simulate(run, { untilMs: LENGTH_MS, isTraced: true });
  const problem = findProblems(outcome, LENGTH_MS).find(({ kind }) => kind === damage);
  if (!problem) return undefined;
  const steps = stepsOf(outcome.trace);
  // A member that waits for ever does so until the end.
  if (damage === 'endless wait') return steps;
  const isDamage = (event: TraceEvent): boolean =>
    event.atMs === problem.atMs && (event.type === 'enter' || event.type === 'effect');
  const last = steps.findIndex(({ cause, effects }) => [cause, ...effects].some(isDamage));
  return steps.slice(0, last + 1);
}
