/** Measures what an election costs, assuming that no members fail while it's running. */
import { type Random, seededRandom } from '../../holdfast/src/base/random.ts';
import { bully } from './algorithms/bully.ts';
import { changRoberts } from './algorithms/chang-roberts.ts';
import { raftElection } from './algorithms/raft-election.ts';
import { type Algorithm, allMembers } from './machine.ts';
import { type MeasuredCost, mean, meanError } from './measure.ts';
import type { Cost, Group } from './theory/costs.ts';
import {
  BEST_RING,
  bullyCost,
  type ElectionCost,
  MEAN_RING,
  RAFT_ELECTION,
  WORST_RING,
} from './theory/elections.ts';
import { constant } from './world/laws.ts';
import { links } from './world/network.ts';
import { World } from './world/world.ts';

export interface Election {
  readonly algorithm: string;
  readonly situation: string;
  readonly theory: ElectionCost;
  make(members: number, random: Random): Algorithm;
  /** The members that notice that there is no leader. */
  requesters(members: number): readonly number[];
  readonly hasCrashed?: boolean;
  /** How many runs to average the costs over. */
  readonly runs?: number;
}

/** The response timeout, which is longer than a round trip. */
const RESPONSE_MS = 100;

const ring = {
  algorithm: 'Chang–Roberts',
  requesters: (members: number) => allMembers({ members }),
};

export const ELECTIONS: readonly Election[] = [
  {
    algorithm: 'Bully',
    situation: 'the highest member has crashed',
    theory: bullyCost(RESPONSE_MS),
    make: () => bully({ responseTimeoutMs: RESPONSE_MS }),
    requesters: () => [0],
    hasCrashed: true,
  },
  {
    ...ring,
    situation: 'all start, ascending ring',
    theory: BEST_RING,
    make: (members) => changRoberts(allMembers({ members })),
  },
  {
    ...ring,
    situation: 'all start, descending ring',
    theory: WORST_RING,
    make: (members) => changRoberts(allMembers({ members }).reverse()),
  },
  {
    ...ring,
    situation: 'all start, random ring',
    theory: MEAN_RING,
    make: (members, random) => changRoberts(shuffle(allMembers({ members }), random)),
    runs: 500,
  },
  {
    algorithm: 'Raft leader election',
    situation: 'one candidate',
    theory: RAFT_ELECTION,
    // Use a huge timeout, so that two members never become candidates at the same time.
    make: () => raftElection({ timeoutMs: 1e6, heartbeatEveryMs: 1e5 }),
    requesters: () => [],
  },
];

export function measureElection(election: Election, group: Group): MeasuredCost {
  const runs = Array.from({ length: election.runs ?? 1 }, (_, i) =>
    runElection(election, group, i + 1),
  );
  const summarize = (by: (values: readonly number[]) => number): Cost => ({
    messages: by(runs.map(({ messages }) => messages)),
    transmissions: by(runs.map(({ transmissions }) => transmissions)),
    delayMs: by(runs.map(({ delayMs }) => delayMs)),
  });
  return { ...summarize(mean), errors: summarize(meanError) };
}

function runElection(election: Election, group: Group, seed: number): Cost {
  const { members, delayMs, writeMs } = group;
  let startMs: number | undefined;
  let electedMs = 0;
  const world = new World(
    {
      algorithm: election.make(members, seededRandom(seed)),
      members,
      medium: links({ delayMs: constant(delayMs) }),
      workload: {
        requests: 'each-member',
        requesters: election.requesters(members),
        requestsEach: 1,
        thinkMs: constant(1),
        holdMs: constant(Number.POSITIVE_INFINITY),
      },
      writeMs,
      seed,
      ...(election.hasCrashed && { faults: [{ atMs: 0, type: 'crash', member: members - 1 }] }),
    },
    {
      group({ type, atMs }) {
        if (type === 'request') startMs ??= atMs;
        else if (type === 'enter') electedMs = atMs;
      },
      detail({ type, atMs }) {
        if (type === 'timer') startMs ??= atMs;
      },
    },
  );
  while (world.entries === 0 && world.step());
  // Keep running until every member has learned the result.
  const endMs = world.nowMs + 2 * members * delayMs;
  while (world.nextMs <= endMs) world.step();
  const { messages, transmissions } = world.traffic;
  return { messages, transmissions, delayMs: electedMs - startMs! };
}

function shuffle(items: readonly number[], random: Random): number[] {
  const keys = items.map(() => random.next());
  return items.toSorted((a, b) => keys[a]! - keys[b]!);
}
