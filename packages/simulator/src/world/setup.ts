/** Describes a run. A setup and a seed together determine every event. */
import type { Algorithm, Message } from '../machine.ts';
import type { Law } from './laws.ts';
import type { Medium } from './network.ts';
import type { Area } from './places.ts';

/**
 * A failure or a repair at a given time. Faults are plain data, so that a run can be saved and
 * edited.
 */
export type Fault = { readonly atMs: number } & (
  | { readonly type: 'crash'; readonly member: number }
  /**
   * With `memory: 'lost'`, the member restarts without its durable record, as if its disk were
   * replaced.
   */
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
  /** Members in different groups can't reach each other. `groups: []` heals the partition. */
  | { readonly type: 'partition'; readonly groups: readonly (readonly number[])[] }
);

/** When the members ask for the lock, and how long they use it. */
export interface Workload {
  /** How long a member holds the lock. `Infinity` keeps it forever, as a leader does. */
  readonly holdMs: Law;
  /** How long a member waits before its first request, and after each release. */
  readonly thinkMs: Law;
  /**
   * With `each-member`, members request the lock independently. With `in-turn`, each release lets
   * the next member in `requesters` go, wrapping around at the end.
   */
  readonly requests: 'each-member' | 'in-turn';
  /** The members that request the lock. Defaults to all of them. */
  readonly requesters?: readonly number[];
  /** How many times each member requests the lock. There's no limit by default. */
  readonly requestsEach?: number;
}

/**
 * The resource that the lock protects. Each holder writes to it after acquiring the lock, and again
 * just before releasing it.
 */
interface Resource {
  readonly delayMs: Law;
  /** Whether the resource rejects a fencing token that's lower than the highest one it has seen. */
  readonly checksTokens: boolean;
  /** If set, a holder also writes at this interval while it holds the lock. */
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
  /** Each member's clock runs at a random rate between 1 - drift and 1 + drift. Defaults to 0. */
  readonly drift?: number;
}
