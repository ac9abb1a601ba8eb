/**
 * Closed-form predictions of what it costs to acquire a lock when nothing fails. The simulated
 * algorithms must reproduce them. Costs depend on the load:
 *
 * - `light`: There's one request at a time, and all members request the lock equally often.
 * - `saturated`: Every member requests the lock again as soon as it releases it.
 * - `two`: Two members alternate, and one is always waiting when the other releases.
 */
import { meanQuorumWait } from './forms.ts';

export interface Cost {
  /** Point-to-point messages per acquisition. */
  readonly messages: number;
  /** Transmissions per acquisition, counting a broadcast as one transmission. */
  readonly transmissions: number;
  /**
   * Under light load, the time from requesting the lock to acquiring it. Otherwise, the handoff
   * time from one holder to the next.
   */
  readonly delayMs: number;
}

export interface Group {
  readonly members: number;
  /** The one-way message delay. */
  readonly delayMs: number;
  /** The duration of a durable write. */
  readonly writeMs: number;
  /** Whether delays are exponentially distributed with mean `delayMs`. Light load only. */
  readonly isRandom?: boolean;
}

export type Load = 'light' | 'saturated' | 'two';

export type Costs = { readonly [load in Load]?: (group: Group) => Cost };

/** The mean time from sending a request to `asked` members until `needed` of them respond. */
function roundTripMs({ delayMs, isRandom }: Group, needed: number, asked: number): number {
  return isRandom ? delayMs * meanQuorumWait(needed, asked) : 2 * delayMs;
}

/** Every member is a client, including the coordinator, whose own requests don't need messages. */
function coordinatorCost({ members: n, delayMs }: Group): Cost {
  const messages = (3 * (n - 1)) / n;
  return { messages, transmissions: messages, delayMs: (2 * delayMs * (n - 1)) / n };
}
export const COORDINATOR: Costs = { light: coordinatorCost, saturated: coordinatorCost };

/** Clients send each request to both coordinators. The primary's lease renewals aren't counted. */
function coordinatorWithBackupCost({ members: n, delayMs }: Group): Cost {
  return {
    messages: (4 * (n - 1)) / n,
    transmissions: 1 + (2 * (n - 1)) / n,
    delayMs: (2 * delayMs * (n - 1)) / n,
  };
}
export const COORDINATOR_WITH_BACKUP: Costs = {
  light: coordinatorWithBackupCost,
  saturated: coordinatorWithBackupCost,
};

export const LAMPORT: Costs = {
  light: (group) => ({
    messages: 3 * (group.members - 1),
    transmissions: group.members + 1,
    delayMs: roundTripMs(group, group.members - 1, group.members - 1),
  }),
  saturated: ({ members: n, delayMs }) => ({
    messages: 3 * (n - 1),
    transmissions: n + 1,
    delayMs,
  }),
};

export const RICART_AGRAWALA: Costs = {
  light: (group) => ({
    messages: 2 * (group.members - 1),
    transmissions: group.members,
    delayMs: roundTripMs(group, group.members - 1, group.members - 1),
  }),
  saturated: ({ members: n, delayMs }) => ({ messages: 2 * (n - 1), transmissions: n, delayMs }),
};

/** Each quorum is a row plus a column, so it has `2 √n - 1` members, including the requester. */
export const MAEKAWA_GRID: Costs = {
  light: (group) => {
    const others = 2 * Math.sqrt(group.members) - 2;
    const delayMs = roundTripMs(group, others, others);
    return { messages: 3 * others, transmissions: others + 2, delayMs };
  },
  // Every arbiter first responds to each request with FAILED. A handoff takes two message delays,
  // because it goes through a third member that's in both quorums. In a 2 × 2 grid, half of the
  // handoffs are direct.
  saturated: ({ members, delayMs }) => {
    const others = 2 * Math.sqrt(members) - 2;
    const delays = members === 4 ? 1.5 : 2;
    return { messages: 4 * others, transmissions: 2 * others + 2, delayMs: delays * delayMs };
  },
};

export const SUZUKI_KASAMI: Costs = {
  light: ({ members: n, delayMs }) => ({
    messages: n - 1,
    transmissions: 2 * (1 - 1 / n),
    delayMs: 2 * delayMs * (1 - 1 / n),
  }),
  saturated: ({ members: n, delayMs }) => ({ messages: n, transmissions: 2, delayMs }),
};

/** `distance` is the mean number of hops between two members, which may be the same member. */
export function raymondCosts(distance: (members: number) => number): Costs {
  return {
    light: ({ members, delayMs }) => {
      const messages = 2 * distance(members);
      return { messages, transmissions: messages, delayMs: messages * delayMs };
    },
    saturated: ({ members: n, delayMs }) => {
      const messages = (4 * (n - 1)) / n;
      return { messages, transmissions: messages, delayMs: (2 * delayMs * (n - 1)) / n };
    },
  };
}
export const starDistance = (n: number): number => (2 * (n - 1) ** 2) / n ** 2;
export const lineDistance = (n: number): number => (n ** 2 - 1) / (3 * n);

/**
 * The mean distance in a binary tree, which grows as log n. The link above a subtree of `s` members
 * is on the path between `2 s (n - s)` ordered pairs.
 */
export function binaryDistance(n: number): number {
  const size = (id: number): number => (id < n ? 1 + size(2 * id + 1) + size(2 * id + 2) : 0);
  const sizes = Array.from({ length: n }, (_, id) => size(id));
  return sizes.reduce((sum, s) => sum + 2 * s * (n - s), 0) / n ** 2;
}

/** An idle token circulates forever, so the cost per acquisition is only defined when saturated. */
export const TOKEN_RING: Costs = {
  saturated: ({ delayMs }) => ({ messages: 1, transmissions: 1, delayMs }),
};

/** Counts two Paxos phases and the release, each of which goes to all members. */
function paxosLeaseCost(group: Group): Cost {
  const { members: n, writeMs } = group;
  // The proposer votes for itself, so it needs one response fewer than a majority.
  const phaseMs = roundTripMs(group, Math.floor(n / 2), n - 1) + writeMs;
  return { messages: 5 * (n - 1), transmissions: 2 + 2 * (n - 1) + 1, delayMs: 2 * phaseMs };
}

export const PAXOS_LEASE: Costs = {
  light: paxosLeaseCost,
  // Includes the waiting member's first attempt, which was rejected.
  two: ({ members: n, delayMs, writeMs }) => ({
    messages: 7 * (n - 1),
    transmissions: 4 + 3 * (n - 1),
    delayMs: 5 * delayMs + 2 * writeMs,
  }),
};
