/**
 * A stale write after an election. The leader writes to the resource, using its term as the fencing
 * token. While it's paused, the others elect a new leader, and then the old leader wakes up and
 * writes again.
 */
import { raftElection } from '../algorithms/raft-election.ts';
import { simulate } from '../simulate.ts';
import { constant, uniform } from '../world/laws.ts';
import { links } from '../world/network.ts';
import type { Setup } from '../world/setup.ts';

const PAUSE = { atMs: 3_600, forMs: 3_400 };

interface Options {
  readonly members: number;
  readonly checksTokens: boolean;
  readonly seed: number;
}

export function pausedLeader({ members, checksTokens, seed }: Options): Setup {
  const healthy: Setup = {
    algorithm: raftElection({ timeoutMs: 1_200, heartbeatEveryMs: 600 }),
    members,
    medium: links({ delayMs: uniform(140, 180) }),
    workload: {
      requests: 'each-member',
      requesters: [],
      thinkMs: constant(0),
      holdMs: constant(Number.POSITIVE_INFINITY),
    },
    resource: { delayMs: constant(400), checksTokens, writeEveryMs: 1_100 },
    seed,
  };
  // The leader depends on the seed, so run once without the pause to find out who it is.
  const { holders } = simulate(healthy, { untilMs: PAUSE.atMs });
  return {
    ...healthy,
    faults: holders.map((member) => ({ ...PAUSE, type: 'pause', member, clock: 'runs' })),
  };
}
