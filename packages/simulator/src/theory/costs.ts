/**
 * What an entry costs while nothing fails: the closed forms that the algorithms must reproduce.
 *
 * *Light* load: one request at a time, by all members equally often. *Saturated*: every member asks again at once. *Two*: the
 * next of two members always waits already when the other one releases.
 */
import { answersMs } from './forms.ts';

export interface Cost {
  /** Messages between two members, for each entry. */
  readonly messages: number;
  /** Transmissions for each entry, where one transmission reaches all members. */
  readonly transmissions: number;
  /** Light load: from the request to the entry. Otherwise: from one holder's exit to the entry of the next. */
  readonly delayMs: number;
}

export interface Group {
  readonly members: number;
  /** The time that a message takes. */
  readonly delayMs: number;
  /** The duration of a durable write. */
  readonly writeMs: number;
  /** Whether each message takes an exponential time with the mean `delayMs`. Only for light load. */
  readonly isRandom?: boolean;
}

export type Load = 'light' | 'saturated' | 'two';

export type Costs = { readonly [load in Load]?: (group: Group) => Cost };

/** The mean time from a question to `asked` others until `needed` of them have answered. */
function roundTripMs({ delayMs, isRandom }: Group, needed: number, asked: number): number {
  return isRandom ? delayMs * answersMs(needed, asked) : 2 * delayMs;
}

/** Every member is the coordinator's client, also the coordinator itself, which then needs no message. */
function coordinatorCost({ members: n, delayMs }: Group): Cost {
  const messages = (3 * (n - 1)) / n;
  return { messages, transmissions: messages, delayMs: (2 * delayMs * (n - 1)) / n };
}
export const COORDINATOR: Costs = { light: coordinatorCost, saturated: coordinatorCost };

/** Clients ask both coordinators. The renewals of the office are not counted. */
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

/** With quorums of a row and a column: `2 √n - 1` members, of which one is the member itself. */
export const MAEKAWA_GRID: Costs = {
  light: (group) => {
    const others = 2 * Math.sqrt(group.members) - 2;
    const delayMs = roundTripMs(group, others, others);
    return { messages: 3 * others, transmissions: others + 2, delayMs };
  },
  // Every arbiter first refuses each request. The lock passes through a third member, which both quorums contain; in the
  // square of four, every second pair of holders has no such member.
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

/** `distance` is the mean distance between two members of the tree, a member and itself included. */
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

/** Grows as log n. The link above a subtree of `s` members lies between `2 s (n - s)` ordered pairs. */
export function binaryDistance(n: number): number {
  const size = (id: number): number => (id < n ? 1 + size(2 * id + 1) + size(2 * id + 2) : 0);
  const sizes = Array.from({ length: n }, (_, id) => size(id));
  return sizes.reduce((sum, s) => sum + 2 * s * (n - s), 0) / n ** 2;
}

/** An idle token costs messages without end, so only the saturated ring has a cost for each entry. */
export const TOKEN_RING: Costs = {
  saturated: ({ delayMs }) => ({ messages: 1, transmissions: 1, delayMs }),
};

/** Two phases to all members, and the release. */
function paxosLeaseCost(group: Group): Cost {
  const { members: n, writeMs } = group;
  // The member has its own vote.
  const phaseMs = roundTripMs(group, Math.floor(n / 2), n - 1) + writeMs;
  return { messages: 5 * (n - 1), transmissions: 2 + 2 * (n - 1) + 1, delayMs: 2 * phaseMs };
}

export const PAXOS_LEASE: Costs = {
  light: paxosLeaseCost,
  // The member that waits was refused once before.
  two: ({ members: n, delayMs, writeMs }) => ({
    messages: 7 * (n - 1),
    transmissions: 4 + 3 * (n - 1),
    delayMs: 5 * delayMs + 2 * writeMs,
  }),
};
