/**
 * Classic mistakes, each with a small setup where it causes damage. They prove that the simulator's
 * checks can fail. Each mistake's control is the same setup with the mistake fixed.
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
  readonly fixedName: string;
  readonly damage: Exclude<Problem['kind'], 'not one leader'>;
  readonly about: string;
  /** A seed that produces the damage with a short trace. */
  readonly seed: number;
  /** How much of the run to show. */
  readonly untilMs: number;
  setup(isBroken: boolean): Omit<Setup, 'seed'>;
}

/** Returns a workload where each requester takes the lock once, at a random time. */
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
    name: 'Maekawa with a missing FAILED message',
    fixedName: 'Maekawa with every FAILED message',
    about:
      "An arbiter doesn't tell the request at the head of its queue that an earlier request has displaced it, so the members deadlock.",
    untilMs: 400,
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
    name: 'Lamport without FIFO channels',
    fixedName: 'Lamport with FIFO channels',
    about:
      'A reply overtakes an earlier request, so a member takes the lock without knowing about that request.',
    untilMs: 200,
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
    name: 'Raft election with volatile votes',
    fixedName: 'Raft election with durable votes',
    about: 'A member forgets its vote when it restarts, and votes again in the same term.',
    untilMs: 600,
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
    name: 'Bully with a timeout below the round trip',
    fixedName: 'Bully with a timeout above the round trip',
    about: 'A member declares itself the leader while the response is still in flight.',
    untilMs: 60,
    damage: 'two holders',
    seed: 1,
    setup: (isBroken) => ({
      algorithm: bully({ responseTimeoutMs: isBroken ? 15 : 21 }),
      members: 2,
      medium: links({ delayMs: constant(10) }),
      workload: onceEach(0, Number.POSITIVE_INFINITY, [0]),
    }),
  },
  {
    name: 'PaxosLease without fencing',
    fixedName: 'PaxosLease with fencing',
    about:
      'A paused holder resumes after its lease has expired, and the resource accepts its stale write.',
    untilMs: 2_000,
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
    name: 'PaxosLease with a quorum of half',
    fixedName: 'PaxosLease with a majority quorum',
    about: 'Two of four members are enough for a lease, so each side of a partition gets a holder.',
    untilMs: 1_500,
    damage: 'two holders',
    seed: 1,
    setup: (isBroken) => ({
      algorithm: paxosLease({ ttlMs: 500, retryAfterMs: 50, ...(isBroken && { quorum: 2 }) }),
      members: 4,
      medium: links({ delayMs: constant(5) }),
      workload: onceEach(50, 100, [0, 2]),
      faults: [
        {
          atMs: 1,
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

/** Returns the steps that lead up to a mistake's damage, or `undefined` if this run has none. */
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
  // An endless wait has no single step where the damage happens, so return the whole run.
  if (damage === 'endless wait') return steps;
  const isDamage = (event: TraceEvent): boolean =>
    event.atMs === problem.atMs && (event.type === 'enter' || event.type === 'effect');
  const last = steps.findIndex(({ cause, effects }) => [cause, ...effects].some(isDamage));
  return steps.slice(0, last + 1);
}
