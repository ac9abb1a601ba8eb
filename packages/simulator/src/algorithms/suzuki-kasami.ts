/**
 * The Suzuki–Kasami algorithm. I. Suzuki and T. Kasami, "A Distributed Mutual Exclusion Algorithm",
 * TOCS 3(4), 1985.
 *
 * There's a single token, and only its holder can enter the critical section. Members broadcast
 * their requests, and the token carries the queue of waiting members. It also counts how often the
 * lock has been acquired, and that count serves as the fencing token. Assumes that the token's
 * holder doesn't fail.
 */
import { type Algorithm, enter, NOTHING, type Output, otherMembers, send } from '../machine.ts';

interface Token {
  /** The sequence number of each member's most recently served request. */
  readonly served: readonly number[];
  readonly queue: readonly number[];
  readonly entries: number;
}

export type SuzukiMessage =
  | { readonly type: 'REQUEST'; readonly number: number }
  | { readonly type: 'TOKEN'; readonly token: Token };

export interface SuzukiState {
  readonly id: number;
  readonly others: readonly number[];
  /** The highest request number seen from each member. */
  readonly requested: number[];
  token: Token | undefined;
  isInside: boolean;
}

type Outputs = readonly Output<SuzukiMessage, never>[];

export const suzukiKasami: Algorithm<SuzukiState, SuzukiMessage, never> = {
  start: (self) => ({
    id: self.id,
    others: otherMembers(self),
    requested: new Array(self.members).fill(0),
    token:
      self.id === 0
        ? { served: new Array(self.members).fill(0), queue: [], entries: 0 }
        : undefined,
    isInside: false,
  }),

  step(state, input) {
    switch (input.type) {
      case 'request':
        if (state.token) return enterWith(state, state.token);
        state.requested[state.id]!++;
        return [send(state.others, { type: 'REQUEST', number: state.requested[state.id]! })];
      case 'message':
        return input.message.type === 'TOKEN'
          ? enterWith(state, input.message.token)
          : noteRequest(state, input.from, input.message.number);
      case 'release':
        state.isInside = false;
        return passOn(state);
      default:
        return NOTHING;
    }
  },

  /** The token takes eight bytes per member, plus four per queued member. */
  sizeBytes: (message) =>
    message.type === 'TOKEN' ? 8 * message.token.served.length + 4 * message.token.queue.length : 8,
};

function enterWith(state: SuzukiState, token: Token): Outputs {
  state.token = { ...token, entries: token.entries + 1 };
  state.isInside = true;
  return [enter(state.token.entries)];
}

function noteRequest(state: SuzukiState, from: number, number: number): Outputs {
  state.requested[from] = Math.max(state.requested[from]!, number);
  return state.token && !state.isInside ? passOn(state) : NOTHING;
}

/**
 * Marks this member's request as served, queues any new requests, and sends the token to the first
 * member in the queue.
 */
function passOn(state: SuzukiState): Outputs {
  const { id, others, requested } = state;
  const { served, queue, entries } = state.token!;
  const nowServed = served.with(id, requested[id]!);
  // Start just after our own ID, so that members are served round-robin.
  const inTurn = [...others.filter((other) => other > id), ...others.filter((other) => other < id)];
  const isNew = (other: number): boolean =>
    requested[other] === nowServed[other]! + 1 && !queue.includes(other);
  const [next, ...rest] = [...queue, ...inTurn.filter(isNew)];
  if (next === undefined) {
    state.token = { served: nowServed, queue: [], entries };
    return NOTHING;
  }
  state.token = undefined;
  return [send(next, { type: 'TOKEN', token: { served: nowServed, queue: rest, entries } })];
}
