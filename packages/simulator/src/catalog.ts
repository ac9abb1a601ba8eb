/** Lists every algorithm with its requirements, the faults it tolerates, and its costs. */
import { bully } from './algorithms/bully.ts';
import { changRoberts } from './algorithms/chang-roberts.ts';
import { coordinator } from './algorithms/coordinator.ts';
import { coordinatorWithBackup } from './algorithms/coordinator-with-backup.ts';
import { lamport } from './algorithms/lamport.ts';
import { maekawa } from './algorithms/maekawa.ts';
import { type LeaseOptions, paxosLease } from './algorithms/paxos-lease.ts';
import { grid } from './algorithms/quorums.ts';
import { raftElection } from './algorithms/raft-election.ts';
import { BINARY, LINE, raymond, STAR } from './algorithms/raymond.ts';
import { ricartAgrawala } from './algorithms/ricart-agrawala.ts';
import { suzukiKasami } from './algorithms/suzuki-kasami.ts';
import { tokenRing } from './algorithms/token-ring.ts';
import { type Algorithm, allMembers } from './machine.ts';
import * as costs from './theory/costs.ts';
import type { FaultKind } from './world/random-faults.ts';

/** The ways that a network can mishandle messages. */
type Disorder = 'reordered' | 'lost' | 'repeated';

export interface KnownAlgorithm {
  readonly name: string;
  /** How it works, and where it differs from the textbook version. */
  readonly note: string;
  readonly purpose: 'lock' | 'election';
  /** Timeouts are derived from `patienceMs`, which is longer than any fault-free response takes. */
  make(patienceMs: number, members: number): Algorithm;
  readonly tolerates: readonly (FaultKind | Disorder)[];
  /** Whether the lock expires. If so, a paused holder may think it still has an expired lock. */
  readonly hasDeadline: boolean;
  /** The group sizes that it supports. By default, any size works. */
  readonly sizes?: readonly number[];
  /** The fewest members it needs, if that's more than two. */
  readonly membersMin?: number;
  /** The members that request the lock or start an election. Defaults to all of them. */
  readonly requesters?: readonly number[];
  readonly costs: costs.Costs;
}

const ANY_ORDER = ['pause', 'sleep', 'reordered'] as const;
const EVERYTHING = ['crash', 'partition', ...ANY_ORDER, 'lost', 'repeated'] as const;

const leaseOptions = (patienceMs: number): LeaseOptions => ({
  ttlMs: 5 * patienceMs,
  retryAfterMs: patienceMs,
});

export const CATALOG: readonly KnownAlgorithm[] = [
  {
    name: 'Central coordinator',
    note: "One member grants leases in FIFO order, and it's a single point of failure.",
    purpose: 'lock',
    make: (patienceMs) => coordinator({ ttlMs: 5 * patienceMs }),
    tolerates: EVERYTHING,
    hasDeadline: true,
    costs: costs.COORDINATOR,
  },
  {
    name: 'Primary-backup coordinator',
    note: 'A central coordinator whose primary is chosen with PaxosLease.',
    purpose: 'lock',
    make: (patienceMs) =>
      coordinatorWithBackup({ ttlMs: 5 * patienceMs, office: leaseOptions(patienceMs) }),
    tolerates: EVERYTHING,
    hasDeadline: true,
    // A third member breaks the tie between the primary and the backup.
    membersMin: 3,
    costs: costs.COORDINATOR_WITH_BACKUP,
  },
  {
    name: 'Lamport',
    note: "Lamport's algorithm orders requests by logical clock, and needs every member to respond.",
    purpose: 'lock',
    make: () => lamport,
    tolerates: ['pause', 'sleep'],
    hasDeadline: false,
    costs: costs.LAMPORT,
  },
  {
    name: 'Ricart–Agrawala',
    note: 'Ricart–Agrawala needs a reply from every member, and the holder defers its replies.',
    purpose: 'lock',
    make: () => ricartAgrawala,
    tolerates: [...ANY_ORDER, 'repeated'],
    hasDeadline: false,
    costs: costs.RICART_AGRAWALA,
  },
  {
    name: 'Maekawa, grid',
    note: "Maekawa's algorithm needs votes from one row and one column of a grid.",
    purpose: 'lock',
    make: () => maekawa({ quorums: grid }),
    tolerates: ['pause', 'sleep'],
    hasDeadline: false,
    sizes: [4, 9, 16, 25, 36, 49, 64],
    costs: costs.MAEKAWA_GRID,
  },
  {
    name: 'Suzuki–Kasami',
    note: 'Suzuki–Kasami broadcasts each request, and a single token carries the queue.',
    purpose: 'lock',
    make: () => suzukiKasami,
    tolerates: ANY_ORDER,
    hasDeadline: false,
    costs: costs.SUZUKI_KASAMI,
  },
  {
    name: 'Raymond, star',
    note: "Raymond's algorithm passes a token along a tree, here a star.",
    purpose: 'lock',
    make: () => raymond(STAR),
    tolerates: ANY_ORDER,
    hasDeadline: false,
    costs: costs.raymondCosts(costs.starDistance),
  },
  {
    name: 'Raymond, binary tree',
    note: "Raymond's algorithm passes a token along a tree, here a binary one.",
    purpose: 'lock',
    make: () => raymond(BINARY),
    tolerates: ANY_ORDER,
    hasDeadline: false,
    costs: costs.raymondCosts(costs.binaryDistance),
  },
  {
    name: 'Raymond, line',
    note: "Raymond's algorithm passes a token along a tree, here a straight line.",
    purpose: 'lock',
    make: () => raymond(LINE),
    tolerates: ANY_ORDER,
    hasDeadline: false,
    costs: costs.raymondCosts(costs.lineDistance),
  },
  {
    name: 'Token ring',
    note: 'A token circles the ring, and member A regenerates it after a timeout.',
    purpose: 'lock',
    make: (patienceMs, members) => tokenRing({ lostAfterMs: 2 * members * patienceMs }),
    tolerates: ['lost'],
    hasDeadline: false,
    costs: costs.TOKEN_RING,
  },
  {
    name: 'PaxosLease',
    note: "Unlike the paper's diskless acceptors, ours are durable, so a ballot can serve as a fencing token.",
    purpose: 'lock',
    make: (patienceMs) => paxosLease(leaseOptions(patienceMs)),
    tolerates: EVERYTHING,
    hasDeadline: true,
    costs: costs.PAXOS_LEASE,
  },
  {
    name: 'PaxosLease with a witness',
    note: 'Two members compete for the lease, and the third only votes.',
    purpose: 'election',
    make: (patienceMs) => paxosLease(leaseOptions(patienceMs)),
    tolerates: EVERYTHING,
    hasDeadline: true,
    sizes: [3],
    requesters: [0, 1],
    costs: costs.PAXOS_LEASE,
  },
  {
    name: 'Raft leader election',
    note: "This is only Raft's election, without its replicated log. The term is the fencing token.",
    purpose: 'election',
    make: (patienceMs) => raftElection({ timeoutMs: 5 * patienceMs, heartbeatEveryMs: patienceMs }),
    requesters: [],
    tolerates: EVERYTHING,
    hasDeadline: false,
    costs: {},
  },
  {
    name: 'Bully',
    note: "The highest live member leads. Bully has no fencing token, so a guard can't help.",
    purpose: 'election',
    make: (patienceMs) => bully({ responseTimeoutMs: patienceMs, announceEveryMs: 2 * patienceMs }),
    tolerates: ['crash', 'reordered'],
    hasDeadline: false,
    costs: {},
  },
  {
    name: 'Chang–Roberts',
    note: 'The highest ID in a ring wins. This election runs once, and has no fencing token.',
    purpose: 'election',
    make: (_, members) => changRoberts(allMembers({ members })),
    tolerates: ANY_ORDER,
    hasDeadline: false,
    costs: {},
  },
];

export function canRunWith({ sizes, membersMin = 2 }: KnownAlgorithm, members: number): boolean {
  return members >= membersMin && (sizes?.includes(members) ?? true);
}

export function findAlgorithm(name: string): KnownAlgorithm {
  const found = CATALOG.find((known) => known.name === name);
  if (!found) throw new RangeError(`There's no algorithm named "${name}".`);
  return found;
}
