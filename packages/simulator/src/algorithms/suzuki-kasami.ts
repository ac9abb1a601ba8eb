/**
 * I. Suzuki and T. Kasami, "A Distributed Mutual Exclusion Algorithm", TOCS 3(4), 1985.
 *
 * One token exists, and its holder may enter. A request is broadcast; the token carries the queue of those that wait. Its
 * count of entries serves as the fencing token. The member that has the token may not fail.
 */
import { type Algorithm, enter, NOTHING, type Output, otherMembers, send } from '../machine.ts';

interface Token {
  /** For each member, the number of its last request that was served. */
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
  /** For each member, the highest number of its requests. */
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

  /** Eight bytes for each member, and four for each one in the queue. */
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

/** Marks the own request as served, adds those that wait to the queue, and sends the token to the first one. */
function passOn(state: SuzukiState): Outputs {
  const { id, others, requested } = state;
  const { served, queue, entries } = state.token!;
  const nowServed = served.with(id, requested[id]!);
  // Beginning after the own number, so that every member is served in turn.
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
