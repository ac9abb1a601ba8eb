/**
 * Purges old content from many caches. A sequencer numbers the purges, and each region's leader
 * forwards them to its caches. A cache ignores any purge that's older than the last one it applied.
 */
import { type Algorithm, enter, NOTHING, type Output, send, write } from '../machine.ts';

export interface Regions {
  readonly regions: number;
  readonly cachesEach: number;
  /** Whether caches check sequence numbers. If not, they apply every purge that arrives. */
  readonly comparesTokens: boolean;
}

export interface PurgeMessage {
  readonly type: 'ASK' | 'TOKEN' | 'PURGE';
  readonly token: number;
}

export interface PurgeState {
  readonly id: number;
  /** The last number that the sequencer issued or, in a cache, the last purge that it applied. */
  token: number;
}

type Outputs = readonly Output<PurgeMessage, number>[];

/** Member 0 is the sequencer, followed by the regional leaders and then each region's caches. */
export function purge(options: Regions): Algorithm<PurgeState, PurgeMessage, number> {
  const { regions, cachesEach, comparesTokens } = options;
  const leaders = Array.from({ length: regions }, (_, region) => 1 + region);

  function passOn(leader: number, token: number): Output<PurgeMessage, never> {
    const first = 1 + regions + (leader - 1) * cachesEach;
    const caches = Array.from({ length: cachesEach }, (_, i) => first + i);
    return send(caches, { type: 'PURGE', token });
  }

  function receive(state: PurgeState, from: number, { type, token }: PurgeMessage): Outputs {
    const { id } = state;
    if (type === 'ASK') return [send(from, { type: 'TOKEN', token: ++state.token })];
    if (type === 'TOKEN') {
      const others = leaders.filter((leader) => leader !== id);
      return [enter(token), send(others, { type: 'PURGE', token }), passOn(id, token)];
    }
    if (id <= regions) return [passOn(id, token)];
    if (comparesTokens && token < state.token) return NOTHING;
    state.token = token;
    return [write(token)];
  }

  return {
    start: ({ id }, record) => ({ id, token: record ?? 0 }),
    step(state, input) {
      if (input.type === 'request') return [send(0, { type: 'ASK', token: 0 })];
      return input.type === 'message' ? receive(state, input.from, input.message) : NOTHING;
    },
  };
}
