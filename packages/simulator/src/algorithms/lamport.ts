/**
 * Lamport's mutual exclusion. L. Lamport, "Time, Clocks, and the Ordering of Events in a
 * Distributed System", CACM 21(7), 1978.
 *
 * Every member keeps a queue of all requests, ordered by logical timestamp. A member enters the
 * critical section once its own request is first and every other member has sent it a message with
 * a later timestamp. Assumes FIFO channels and members that never fail.
 */
import { type Algorithm, enter, NOTHING, type Output, otherMembers, send } from '../machine.ts';

export type LamportMessage = {
  readonly type: 'REQUEST' | 'REPLY' | 'RELEASE';
  readonly time: number;
};

export interface LamportState {
  readonly id: number;
  readonly others: readonly number[];
  /** The logical clock. */
  time: number;
  /** The timestamp of each member's outstanding request, if any. */
  readonly requests: (number | undefined)[];
  /** The latest timestamp received from each member. */
  readonly latest: number[];
  hasEntered: boolean;
}

type Outputs = readonly Output<LamportMessage, never>[];

export const lamport: Algorithm<LamportState, LamportMessage, never> = {
  start: (self) => ({
    id: self.id,
    others: otherMembers(self),
    time: 0,
    requests: new Array(self.members).fill(undefined),
    latest: new Array(self.members).fill(0),
    hasEntered: false,
  }),

  step(state, input) {
    switch (input.type) {
      case 'request':
        state.requests[state.id] = ++state.time;
        return [send(state.others, { type: 'REQUEST', time: state.time })];
      case 'message':
        return receive(state, input.from, input.message);
      case 'release':
        state.requests[state.id] = undefined;
        state.hasEntered = false;
        return [send(state.others, { type: 'RELEASE', time: ++state.time })];
      default:
        return NOTHING;
    }
  },
};

function receive(state: LamportState, from: number, { type, time }: LamportMessage): Outputs {
  state.time = Math.max(state.time, time) + 1;
  state.latest[from] = Math.max(state.latest[from]!, time);
  switch (type) {
    case 'REQUEST':
      state.requests[from] = time;
      return [send(from, { type: 'REPLY', time: state.time }), ...enterIfFirst(state)];
    case 'RELEASE':
      state.requests[from] = undefined;
      return enterIfFirst(state);
    case 'REPLY':
      return enterIfFirst(state);
  }
}

function enterIfFirst(state: LamportState): Outputs {
  const own = state.requests[state.id];
  if (own === undefined || state.hasEntered) return NOTHING;
  const isFirst = state.others.every((other) => {
    const request = state.requests[other];
    const isBehind =
      request === undefined || own < request || (own === request && state.id < other);
    return isBehind && state.latest[other]! > own;
  });
  if (!isFirst) return NOTHING;
  state.hasEntered = true;
  return [enter()];
}
