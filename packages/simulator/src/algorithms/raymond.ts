/**
 * Raymond's algorithm. K. Raymond, "A Tree-Based Algorithm for Distributed Mutual Exclusion", TOCS
 * 7(1), 1989.
 *
 * Members form a tree. Each member only talks to its neighbors, and knows which neighbor leads
 * toward the token. The token counts how often the lock has been acquired, and that count serves as
 * the fencing token. Assumes that no member fails.
 */
import { type Algorithm, enter, NOTHING, type Output, send } from '../machine.ts';

/** Returns a member's parent. Member 0 is the root, and starts out with the token. */
export type Tree = (id: number) => number;

export const STAR: Tree = () => 0;
export const LINE: Tree = (id) => id - 1;
export const BINARY: Tree = (id) => Math.floor((id - 1) / 2);

export type RaymondMessage =
  { readonly type: 'REQUEST' } | { readonly type: 'PRIVILEGE'; readonly entries: number };

export interface RaymondState {
  readonly id: number;
  /** The neighbor that leads toward the token, or this member's own ID if it has the token. */
  holder: number;
  isInside: boolean;
  hasAsked: boolean;
  /** Pending requests from neighbors and from this member, in FIFO order. */
  readonly queue: number[];
  entries: number;
}

type Outputs = readonly Output<RaymondMessage, never>[];

export function raymond(tree: Tree): Algorithm<RaymondState, RaymondMessage, never> {
  return {
    start: ({ id }) => ({
      id,
      holder: id === 0 ? 0 : tree(id),
      isInside: false,
      hasAsked: false,
      queue: [],
      entries: 0,
    }),

    step(state, input) {
      switch (input.type) {
        case 'request':
          state.queue.push(state.id);
          break;
        case 'release':
          state.isInside = false;
          break;
        case 'message':
          if (input.message.type === 'REQUEST') state.queue.push(input.from);
          else {
            state.holder = state.id;
            state.entries = input.message.entries;
          }
          break;
        default:
          return NOTHING;
      }
      return [...assignPrivilege(state), ...makeRequest(state)];
    },
  };
}

function assignPrivilege(state: RaymondState): Outputs {
  const { id, queue } = state;
  if (state.holder !== id || state.isInside || queue.length === 0) return NOTHING;
  state.holder = queue.shift()!;
  state.hasAsked = false;
  if (state.holder !== id) {
    return [send(state.holder, { type: 'PRIVILEGE', entries: state.entries })];
  }
  state.isInside = true;
  return [enter(++state.entries)];
}

function makeRequest(state: RaymondState): Outputs {
  if (state.holder === state.id || state.queue.length === 0 || state.hasAsked) return NOTHING;
  state.hasAsked = true;
  return [send(state.holder, { type: 'REQUEST' })];
}
