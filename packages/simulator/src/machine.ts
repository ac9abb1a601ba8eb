/**
 * The interface that every simulated algorithm implements: a state machine that takes an input and
 * returns outputs. It doesn't read a clock, send messages, or generate its own randomness, so the
 * same code runs in the terminal, in tests, and in a browser.
 */
import type { Random } from '../../holdfast/src/base/random.ts';

export type Link = readonly [from: number, to: number];

export interface Message {
  readonly type: string;
  /**
   * The links of a ring or tree, if the message carries them. The simulator's web page draws them.
   */
  readonly links?: readonly Link[];
}

/** What a member of the group knows about itself when it starts. Members are numbered from 0. */
export interface Member {
  readonly id: number;
  readonly members: number;
  readonly random: Random;
  /** How many times this member has started before. A real process would store this on disk. */
  readonly incarnation: number;
  /** Returns the members in range, as radio beacons would. Beacons don't count as messages. */
  findNeighbors(): number[];
}

export type Input<M extends Message = Message> =
  /** The first input that a member gets whenever it starts or restarts. */
  | { readonly type: 'start' }
  /** The application wants the lock, or an election is needed. */
  | { readonly type: 'request' }
  /** The application is done with the lock. Only occurs between `enter` and `exit`. */
  | { readonly type: 'release' }
  | { readonly type: 'message'; readonly from: number; readonly message: M }
  | { readonly type: 'timer'; readonly name: string };

export type Output<M extends Message = Message, Durable = unknown> =
  /** Sends one transmission. A message to yourself arrives immediately, and isn't counted. */
  | { readonly type: 'send'; readonly to: number | readonly number[]; readonly message: M }
  /** Replaces the member's durable record. Later outputs wait until the write has finished. */
  | { readonly type: 'write'; readonly record: Durable }
  /** Sets the timer `name` to a time on the member's clock, or clears it. */
  | { readonly type: 'timer'; readonly name: string; readonly at: number | undefined }
  /** From now on, the member thinks it's the lock holder or the leader. */
  | { readonly type: 'enter'; readonly token: number | undefined }
  /** The member no longer thinks it's the lock holder or the leader. */
  | { readonly type: 'exit' };

/**
 * What a member knows about its role in an election. The web page shows this next to the member.
 */
export interface Standing {
  readonly role?: 'follower' | 'candidate' | 'leader' | 'coordinator' | undefined;
  readonly term?: number;
  /** A coordinator's epoch, which is the first part of every token that it grants. */
  readonly epoch?: number;
  /** When a new coordinator stops waiting for its predecessor's leases, on its own clock. */
  readonly oldLeasesEndAt?: number;
  /** The highest ballot that the member has promised to respect. */
  readonly ballot?: number;
  readonly votedFor?: number | undefined;
  /** When the vote expires, on the member's clock. Votes in a Raft term don't expire. */
  readonly voteEndsAt?: number;
  /** The number of votes that a candidate or leader has received. */
  readonly votes?: number;
}

/**
 * An algorithm as a state machine. `Durable` is the record that survives a crash. `step` may modify
 * `state` but nothing else, and its `now` is the member's own clock in milliseconds, which can run
 * fast or slow.
 */
export interface Algorithm<State = unknown, M extends Message = Message, Durable = unknown> {
  start(self: Member, record: Durable | undefined): State;
  step(state: State, input: Input<M>, now: number): readonly Output<M, Durable>[];
  /** The size of a message without headers. The default is 16 bytes. */
  sizeBytes?(message: M): number;
  describe?(state: State): Standing;
}

export const NOTHING: readonly never[] = [];

export function send<M extends Message>(
  to: number | readonly number[],
  message: M,
): Output<M, never> {
  return { type: 'send', to, message };
}

export function write<Durable>(record: Durable): Output<never, Durable> {
  return { type: 'write', record };
}

export function setTimer(name: string, at: number): Output<never, never> {
  return { type: 'timer', name, at };
}

export function clearTimer(name: string): Output<never, never> {
  return { type: 'timer', name, at: undefined };
}

export function enter(token?: number): Output<never, never> {
  return { type: 'enter', token };
}

export const EXIT: Output<never, never> = { type: 'exit' };

export function allMembers({ members }: Pick<Member, 'members'>): number[] {
  return Array.from({ length: members }, (_, id) => id);
}

export function otherMembers({ id, members }: Pick<Member, 'id' | 'members'>): number[] {
  return allMembers({ members }).filter((other) => other !== id);
}
