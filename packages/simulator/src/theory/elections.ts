/** What elections cost. Members that have crashed are counted in `members`. */
import type { Cost, Group } from './costs.ts';
import { choose, harmonic } from './forms.ts';

/** All messages and transmissions of an election. `delayMs` is the time until the new leader knows that it leads. */
export type ElectionCost = (group: Group) => Cost;

/**
 * The bully algorithm after the highest of members 0 to n - 1 has crashed, and member 0 has noticed. The new leader waits
 * `answerWithinMs` for the one that has crashed.
 */
export function bullyCost(answerWithinMs: number): ElectionCost {
  return ({ members: n, delayMs }) => {
    // Every living member asks all higher ones, and gets an answer from those that live.
    const questions = (n * (n - 1)) / 2;
    const answers = ((n - 1) * (n - 2)) / 2;
    return {
      messages: questions + answers + n - 2,
      transmissions: n - 1 + answers + 1,
      delayMs: delayMs + answerWithinMs,
    };
  };
}

/** Chang and Roberts, if all members start at once. `numbers` are the messages of numbers that have not lost yet. */
const ringCost =
  (numbers: (n: number) => number): ElectionCost =>
  ({ members: n, delayMs }) => {
    // The result travels around the ring once more.
    const messages = numbers(n) + n;
    return { messages, transmissions: messages, delayMs: n * delayMs };
  };
/** Members in ascending order: every number but the highest loses at once. */
export const BEST_RING: ElectionCost = ringCost((n) => 2 * n - 1);
export const WORST_RING: ElectionCost = ringCost((n) => (n * (n + 1)) / 2);
/** The mean over all orders. */
export const MEAN_RING: ElectionCost = ringCost((n) => n * harmonic(n));

/** One candidate: the questions, the answers, and the first heartbeats. Each vote is stored before it is sent. */
export const RAFT_ELECTION: ElectionCost = ({ members: n, delayMs, writeMs }) => ({
  messages: 3 * (n - 1),
  transmissions: 1 + (n - 1) + 1,
  delayMs: 2 * delayMs + 2 * writeMs,
});

export interface VoteTimes {
  readonly members: number;
  readonly alive: number;
  /** The time of a message, in units of the shortest election timeout. Timeouts last one to two units. */
  readonly delay: number;
  /** The time of a durable write, in the same unit. */
  readonly write?: number;
}

/** The probability that so many members become candidates at the same time that none of them wins (Ongaro's thesis, 9.3). */
function splitVoteProbability({ members, alive, delay }: VoteTimes): number {
  const enough = alive - Math.floor(members / 2) + 1;
  let sum = 0;
  for (let k = enough - 1; k <= alive; k++) {
    sum += choose(alive, k) * delay ** k * (1 - delay) ** (alive - k);
  }
  return sum;
}

/** The mean time of an election from the start of fresh timers, in the same unit. */
export function electionTime(times: VoteTimes): number {
  const { alive, delay, write = 0 } = times;
  return (1 + 1 / (alive + 1) + delay) / (1 - splitVoteProbability(times)) + delay + write;
}
