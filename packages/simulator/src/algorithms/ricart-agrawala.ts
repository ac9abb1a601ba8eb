/**
 * The Ricart–Agrawala algorithm. G. Ricart and A. K. Agrawala, "An Optimal Algorithm for Mutual
 * Exclusion in Computer Networks", CACM 24(1), 1981.
 *
 * A member enters the critical section once everyone else has replied to its request. A member with
 * an earlier request defers its reply until it releases the lock, so there's no need for a separate
 * release message. Assumes that no member fails.
 */
import { type Algorithm, enter, NOTHING, type Output, otherMembers, send } from '../machine.ts';

/** A REPLY echoes the request's timestamp, so a duplicate of an old reply can be ignored. */
export type RicartMessage = { readonly type: 'REQUEST' | 'REPLY'; readonly time: number };

export interface RicartState {
  readonly id: number;
  readonly others: readonly number[];
  highestTime: number;
  /** The timestamp of this member's request. Cleared when it releases the lock. */
  own: number | undefined;
  /** The members that haven't replied yet. */
  readonly missing: Set<number>;
  readonly deferred: Map<number, number>;
}

type Outputs = readonly Output<RicartMessage, never>[];

export const ricartAgrawala: Algorithm<RicartState, RicartMessage, never> = {
  start: (self) => ({
    id: self.id,
    others: otherMembers(self),
    highestTime: 0,
    own: undefined,
    missing: new Set(),
    deferred: new Map(),
  }),

  step(state, input) {
    switch (input.type) {
      case 'request':
        state.own = ++state.highestTime;
        for (const other of state.others) state.missing.add(other);
        return [send(state.others, { type: 'REQUEST', time: state.own })];
      case 'message':
        return input.message.type === 'REQUEST'
          ? handleRequest(state, input.from, input.message.time)
          : countReply(state, input.from, input.message.time);
      case 'release':
        return release(state);
      default:
        return NOTHING;
    }
  },
};

function handleRequest(state: RicartState, from: number, time: number): Outputs {
  const { own, id } = state;
  state.highestTime = Math.max(state.highestTime, time);
  const isOwnFirst = own !== undefined && (own < time || (own === time && id < from));
  if (!isOwnFirst) return [send(from, { type: 'REPLY', time })];
  state.deferred.set(from, time);
  return NOTHING;
}

function countReply(state: RicartState, from: number, time: number): Outputs {
  const isCounted = time === state.own && state.missing.delete(from);
  return isCounted && state.missing.size === 0 ? [enter()] : NOTHING;
}

function release(state: RicartState): Outputs {
  const replies = [...state.deferred].map(([to, time]) =>
    send(to, { type: 'REPLY' as const, time }),
  );
  state.own = undefined;
  state.deferred.clear();
  return replies;
}
