/** Describes a run. A setup and a seed together determine every event. */
import type { Algorithm, Message } from '../machine.ts';
import type { Law } from './laws.ts';
import type { Medium } from './network.ts';
import type { Area } from './places.ts';

/** Something that goes wrong, or is repaired, at a given time. Plain data, so that a run can be stored and changed. */
export type Fault = { readonly atMs: number } & (
  | { readonly type: 'crash'; readonly member: number }
  /** `memory: 'lost'` starts without the durable record, as if the disk had been replaced. */
  | { readonly type: 'restart'; readonly member: number; readonly memory: 'kept' | 'lost' }
  /**
   * Freezes the process, so its messages and timers have to wait. With `clock: 'stops'`, its clock
   * stops too, like the monotonic clock on a sleeping laptop.
   */
  | {
      readonly type: 'pause';
      readonly member: number;
      readonly forMs: number;
      readonly clock: 'runs' | 'stops';
    }
  /** Holds back all messages to and from the member for `forMs`, and then delivers them. */
  | { readonly type: 'delay'; readonly member: number; readonly forMs: number }
  /** Members of different groups cannot send to each other. `groups: []` repairs the network. */
  | { readonly type: 'partition'; readonly groups: readonly (readonly number[])[] }
);

/** When the members ask for the lock, and how long they use it. */
export interface Workload {
  /** From entering to releasing. `Infinity` keeps the lock, as a leader does. */
  readonly holdMs: Law;
  /** The time before a member asks, at the start and after each release. */
  readonly thinkMs: Law;
  /** `in-turn`: after each release, the next one of `requesters` asks, from the beginning again after the last. */
  readonly requests: 'each-member' | 'in-turn';
  /** The members that ask. By default all. */
  readonly requesters?: readonly number[];
  /** How often each member asks. By default without end. */
  readonly requestsEach?: number;
}

/** The resource that the lock protects. Each holder writes to it when it enters and just before it releases. */
interface Resource {
  readonly delayMs: Law;
  /** Whether it refuses a token below the highest one that it has seen. */
  readonly checksTokens: boolean;
  /** A holder also writes so often while it holds the lock. By default it does not. */
  readonly writeEveryMs?: number;
}

export interface Setup<M extends Message = Message> {
  readonly algorithm: Algorithm<unknown, M>;
  readonly members: number;
  readonly medium: Medium;
  readonly area?: Area;
  readonly workload: Workload;
  readonly resource?: Resource;
  readonly seed: number;
  readonly faults?: readonly Fault[];
  /** The duration of one durable write. The default is 0. */
  readonly writeMs?: number;
  /** The clock of each member runs at a random rate between 1 - drift and 1 + drift. The default is 0. */
  readonly drift?: number;
}
