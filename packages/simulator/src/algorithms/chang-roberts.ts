/**
 * The Chang–Roberts ring election. E. Chang and R. Roberts, "An Improved Algorithm for
 * Decentralized Extrema-Finding in Circular Configurations of Processes", CACM 22(5), 1979.
 *
 * IDs travel around a ring in one direction, and each member only forwards IDs higher than its own.
 * The member whose ID makes it all the way around wins. Assumes that no member fails during an
 * election.
 */
import { type Algorithm, enter, NOTHING, type Output, send } from '../machine.ts';

export interface ChangMessage {
  readonly type: 'ELECTION' | 'ELECTED';
  readonly candidate: number;
}

export interface ChangState {
  readonly id: number;
  readonly next: number;
  takesPart: boolean;
}

/** `order` lists the members in the order that messages travel around the ring. */
export function changRoberts(order: readonly number[]): Algorithm<ChangState, ChangMessage, never> {
  return {
    start: ({ id }) => ({
      id,
      next: order[(order.indexOf(id) + 1) % order.length]!,
      takesPart: false,
    }),

    step(state, input) {
      if (input.type === 'message') return receive(state, input.message);
      if (input.type !== 'request' || state.takesPart) return NOTHING;
      state.takesPart = true;
      return [send(state.next, { type: 'ELECTION', candidate: state.id })];
    },
  };
}

function receive(state: ChangState, message: ChangMessage): readonly Output<ChangMessage, never>[] {
  const { id, next } = state;
  const { type, candidate } = message;
  if (type === 'ELECTED') {
    state.takesPart = false;
    return candidate === id ? NOTHING : [send(next, message)];
  }
  if (candidate === id) return [enter(), send(next, { type: 'ELECTED', candidate })];
  if (candidate < id && state.takesPart) return NOTHING;
  state.takesPart = true;
  return [send(next, { type: 'ELECTION', candidate: Math.max(candidate, id) })];
}
