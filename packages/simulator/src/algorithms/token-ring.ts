/**
 * A token ring. G. Le Lann, "Distributed Systems: Towards a Formal Approach", IFIP Congress 1977.
 *
 * A token circulates around a ring, and only its holder can enter the critical section. If the
 * token doesn't come back, member 0 creates a new one with a higher generation. The generation
 * forms the high bits of the fencing token, so if the old token was only delayed, a resource can
 * reject its holder. Tolerates lost messages if `lostAfterMs` is longer than the slowest round.
 */
import { type Algorithm, enter, NOTHING, type Output, send, setTimer } from '../machine.ts';

export interface TokenMessage {
  readonly type: 'TOKEN';
  readonly generation: number;
  readonly entries: number;
}

export interface RingOptions {
  /** How long member 0 waits before it declares the token lost. By default, it waits forever. */
  readonly lostAfterMs?: number;
}

export interface RingState {
  readonly id: number;
  readonly next: number;
  wants: boolean;
  /** The token, while the member has it. */
  token: TokenMessage | undefined;
  generation: number;
  entries: number;
}

const GENERATION = 2 ** 32;

type Outputs = readonly Output<TokenMessage, never>[];

export function tokenRing({
  lostAfterMs,
}: RingOptions = {}): Algorithm<RingState, TokenMessage, never> {
  function receive(state: RingState, token: TokenMessage, now: number): Outputs {
    if (token.generation < state.generation) return NOTHING;
    state.generation = token.generation;
    state.entries = token.entries;
    const watch = state.id === 0 && lostAfterMs ? [setTimer('lost', now + lostAfterMs)] : NOTHING;
    if (!state.wants) return [...watch, send(state.next, token)];
    state.wants = false;
    state.token = { ...token, entries: token.entries + 1 };
    return [...watch, enter(token.generation * GENERATION + state.token.entries)];
  }

  return {
    start: ({ id, members }) => ({
      id,
      next: (id + 1) % members,
      wants: false,
      token: undefined,
      generation: 0,
      entries: 0,
    }),

    step(state, input, now) {
      switch (input.type) {
        case 'start':
          return state.id === 0 ? receive(state, firstToken(state), now) : NOTHING;
        case 'request':
          state.wants = true;
          return NOTHING;
        case 'release': {
          const { token } = state;
          state.token = undefined;
          return token ? [send(state.next, token)] : NOTHING;
        }
        case 'message':
          return receive(state, input.message, now);
        case 'timer':
          return state.token ? NOTHING : receive(state, firstToken(state), now);
      }
    },
  };
}

/** Creates the next generation's token. */
function firstToken({ generation, entries }: RingState): TokenMessage {
  return { type: 'TOKEN', generation: generation + 1, entries };
}
