/** Closed-form predictions of what an election costs. `members` includes crashed members. */
import type { Cost, Group } from './costs.ts';
import { choose, harmonic } from './forms.ts';

/** An election's total cost. `delayMs` is the time until the new leader knows that it won. */
export type ElectionCost = (group: Group) => Cost;

/**
 * The cost of a Bully election when the highest member crashes and member 0 is the one to notice.
 * The new leader has to wait `responseTimeoutMs` for the crashed member to time out.
 */
export function bullyCost(responseTimeoutMs: number): ElectionCost {
  return ({ members: n, delayMs }) => {
    // Every live member contacts all higher members, and each live one responds.
    const requests = (n * (n - 1)) / 2;
    const responses = ((n - 1) * (n - 2)) / 2;
    return {
      messages: requests + responses + n - 2,
      transmissions: n - 1 + responses + 1,
      delayMs: delayMs + responseTimeoutMs,
    };
  };
}

/** Chang–Roberts when all members start at once. `numbers` counts the ELECTION messages. */
const ringCost =
  (numbers: (n: number) => number): ElectionCost =>
  ({ members: n, delayMs }) => {
    // The result travels around the ring once more.
    const messages = numbers(n) + n;
    return { messages, transmissions: messages, delayMs: n * delayMs };
  };
/** The best case is an ascending ring, where every ID but the highest is dropped after one hop. */
export const BEST_RING: ElectionCost = ringCost((n) => 2 * n - 1);
export const WORST_RING: ElectionCost = ringCost((n) => (n * (n + 1)) / 2);
/** The average over all ring orders. */
export const MEAN_RING: ElectionCost = ringCost((n) => n * harmonic(n));

/**
 * A Raft election with one candidate: vote requests, votes, and the first heartbeats. Each vote is
 * stored durably before it's sent.
 */
export const RAFT_ELECTION: ElectionCost = ({ members: n, delayMs, writeMs }) => ({
  messages: 3 * (n - 1),
  transmissions: 1 + (n - 1) + 1,
  delayMs: 2 * delayMs + 2 * writeMs,
});

export interface VoteTimes {
  readonly members: number;
  readonly alive: number;
  /** The message delay, in units of the minimum election timeout. Timeouts range from 1 to 2. */
  readonly delay: number;
  /** How long a durable write takes, in the same units. */
  readonly write?: number;
}

/**
 * The probability of a split vote, where so many members become candidates at once that none of
 * them wins. See section 9.3 of Ongaro's thesis.
 */
function splitVoteProbability({ members, alive, delay }: VoteTimes): number {
  const enough = alive - Math.floor(members / 2) + 1;
  let sum = 0;
  for (let k = enough - 1; k <= alive; k++) {
    sum += choose(alive, k) * delay ** k * (1 - delay) ** (alive - k);
  }
  return sum;
}

/** The mean time from resetting all timers to having a leader, in minimum election timeouts. */
export function electionTime(times: VoteTimes): number {
  const { alive, delay, write = 0 } = times;
  return (1 + 1 / (alive + 1) + delay) / (1 - splitVoteProbability(times)) + delay + write;
}
