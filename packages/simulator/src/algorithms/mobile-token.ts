/**
 * A token that circulates among members that move, join and leave. It goes to the neighbor that has not had it for the longest
 * time: N. Malpani, Y. Chen, N. Vaidya and J. Welch, "Distributed Token Circulation in Mobile Ad Hoc Networks", TMC 4(2), 2005.
 *
 * The token carries the links of a ring or a tree, and only its holder repairs them. A new link costs a handshake. A member
 * that misses the token for too long makes one of a higher generation. So a split network may have two, and needs a guard.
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

/** Each member has one successor. A member out of range is skipped, and is next as soon as the token comes near it. */
export const RING: Topology = {
  canLink: () => true,
  add: (links, link) => [...links.filter(([from]) => from !== link[0]), link],
};

/** A new link only joins two separate parts. So no cycle arises, and a branch that broke off keeps its links. */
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
  /** All members, beginning with the one that has not had the token for the longest time. */
  readonly order: readonly number[];
  readonly links: readonly Link[];
}

type MobileMessage = Token | { readonly type: 'CONNECT' } | { readonly type: 'ACCEPT' };

interface MobileState {
  readonly self: Member;
  /** The highest one seen. It is durable, so that no generation is made twice. */
  generation: number;
  wants: boolean;
  token: Token | undefined;
  /** The neighbor whose ACCEPT the holder waits for. */
  invited: number | undefined;
}

interface MobileOptions {
  readonly answerWithinMs: number;
  /** The usual time in which the token reaches all members. */
  readonly roundMs: number;
}

const GENERATION = 2 ** 32;

type Outputs = readonly Output<MobileMessage, number>[];

export function mobileToken(
  topology: Topology,
  { answerWithinMs, roundMs }: MobileOptions,
): Algorithm<MobileState, MobileMessage, number> {
  /** Each member waits a round longer than the one before it, so that usually only one makes a new token. */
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
    // It replaces an older token, and travels on at the release or the next retry.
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
    const retry = setTimer('retry', now + answerWithinMs);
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

/** The generation contains the member's number, so no two members make the same one. */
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
