/**
 * Token circulation among members that move, join, and leave. N. Malpani, Y. Chen, N. Vaidya, and
 * J. Welch, "Distributed Token Circulation in Mobile Ad Hoc Networks", TMC 4(2), 2005.
 *
 * The token goes to the least recently visited neighbor. It carries the links that make up a ring
 * or a tree, and only its holder repairs them. Each new link costs a handshake.
 *
 * A member that hasn't seen the token for too long creates a new one with a higher generation. A
 * partitioned network can therefore have two tokens, so the resource needs a guard.
 */
import {
  type Algorithm,
  allMembers,
  clearTimer,
  enter,
  type Link,
  type Member,
  NOTHING,
  type Output,
  send,
  setTimer,
  write,
} from '../machine.ts';

export interface Topology {
  canLink(links: readonly Link[], link: Link): boolean;
  add(links: readonly Link[], link: Link): Link[];
}

/**
 * Each member has one successor. A member that's out of range is skipped, and gets its turn as soon
 * as the token comes back within range.
 */
export const RING: Topology = {
  canLink: () => true,
  add: (links, link) => [...links.filter(([from]) => from !== link[0]), link],
};

/**
 * A new link can only join two disconnected parts of the tree. That prevents cycles, and lets a
 * branch that broke off keep its links.
 */
export const TREE: Topology = {
  canLink(links, [from, to]) {
    const part = new Set([from]);
    for (const member of part) {
      for (const [a, b] of links) if (a === member || b === member) part.add(a).add(b);
    }
    return !part.has(to);
  },
  add: (links, link) => [...links, link],
};

interface Token {
  readonly type: 'TOKEN';
  readonly generation: number;
  readonly entries: number;
  /** All members, least recently visited first. */
  readonly order: readonly number[];
  readonly links: readonly Link[];
}

type MobileMessage = Token | { readonly type: 'CONNECT' } | { readonly type: 'ACCEPT' };

interface MobileState {
  readonly self: Member;
  /** The highest generation seen. It's durable, so no generation is ever created twice. */
  generation: number;
  wants: boolean;
  token: Token | undefined;
  /** The neighbor that was sent CONNECT and hasn't accepted yet. */
  invited: number | undefined;
}

interface MobileOptions {
  readonly responseTimeoutMs: number;
  /** How long the token usually takes to visit every member. */
  readonly roundMs: number;
}

const GENERATION = 2 ** 32;

type Outputs = readonly Output<MobileMessage, number>[];

export function mobileToken(
  topology: Topology,
  { responseTimeoutMs, roundMs }: MobileOptions,
): Algorithm<MobileState, MobileMessage, number> {
  /**
   * Starts the lost-token timeout. Timeouts are staggered by one round per member, so that usually
   * only one member creates a new token.
   */
  function watch({ self }: MobileState, now: number): Outputs {
    return [setTimer('lost', now + (2 + self.id) * roundMs)];
  }

  function receive(state: MobileState, token: Token, now: number): Outputs {
    const { generation, entries } = token;
    if (generation < state.generation) return NOTHING;
    const outputs = [
      ...(generation > state.generation ? [write(generation)] : []),
      ...watch(state, now),
    ];
    const isBusy = state.token !== undefined;
    state.generation = generation;
    state.token = token;
    state.invited = undefined;
    // This token replaces the one we already had, and moves on at the next release or retry.
    if (isBusy) return outputs;
    if (!state.wants) return [...outputs, ...chooseNext(state, now)];
    state.wants = false;
    state.token = { ...token, entries: entries + 1 };
    return [...outputs, enter(generation * GENERATION + entries + 1)];
  }

  function chooseNext(state: MobileState, now: number): Outputs {
    const { id } = state.self;
    const token = state.token!;
    const near = state.self.findNeighbors();
    const links = token.links.filter(
      (link) => !link.includes(id) || link.some((end) => near.includes(end)),
    );
    const isLinked = (other: number): boolean =>
      links.some((link) => link.includes(id) && link.includes(other));
    const next = token.order.find(
      (other) => near.includes(other) && (isLinked(other) || topology.canLink(links, [id, other])),
    );
    const retry = setTimer('retry', now + responseTimeoutMs);
    state.invited = next;
    if (next === undefined) return [retry];
    state.token = { ...token, links, order: moveToEnd(token.order, next) };
    return isLinked(next) ? pass(state, next, links) : [send(next, { type: 'CONNECT' }), retry];
  }

  return {
    start: (self, generation = -1) => ({
      self,
      generation,
      wants: false,
      token: undefined,
      invited: undefined,
    }),

    step(state, input, now) {
      const { self } = state;
      switch (input.type) {
        case 'start':
          return self.id === 0 && self.incarnation === 0
            ? receive(state, makeToken(state), now)
            : watch(state, now);
        case 'request':
          state.wants = true;
          return NOTHING;
        case 'release':
          return chooseNext(state, now);
        case 'timer':
          if (input.name === 'retry') return chooseNext(state, now);
          if (state.token || self.findNeighbors().length === 0) return watch(state, now);
          return receive(state, makeToken(state), now);
        case 'message': {
          const { from, message } = input;
          if (message.type === 'TOKEN') return receive(state, message, now);
          if (message.type === 'CONNECT') return [send(from, { type: 'ACCEPT' })];
          if (from !== state.invited) return NOTHING;
          return pass(state, from, topology.add(state.token!.links, [self.id, from]));
        }
      }
    },
  };
}

function pass(state: MobileState, to: number, links: readonly Link[]): Outputs {
  const token = { ...state.token!, links };
  state.token = undefined;
  state.invited = undefined;
  return [clearTimer('retry'), send(to, token)];
}

/** Creates a token. Its generation encodes the member's ID, so no other member can use it. */
function makeToken({ self, generation }: MobileState): Token {
  const next = (Math.floor(generation / self.members) + 1) * self.members + self.id;
  return {
    type: 'TOKEN',
    generation: next,
    entries: 0,
    order: moveToEnd(allMembers(self), self.id),
    links: [],
  };
}

function moveToEnd(order: readonly number[], member: number): number[] {
  return [...order.filter((other) => other !== member), member];
}
