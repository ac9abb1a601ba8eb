/** What the guard suite needs to know about a guard. */
import type { LockClient } from '../../client/client.ts';
import type { GuardOptions } from '../../guard/grants/guard-options.ts';
import type { PresentedGrant } from '../../guard/grants/presented-grant.ts';
import type { Guard } from '../../guard/guard.ts';

/** @beta */
export interface GuardSubject<Handle> {
  /** Makes a resource without data and marks. Each case calls it once. */
  create(): Promise<GuardFixture<Handle>>;
  /** The features that this guard does not have, each with the reason. Their cases are left out. */
  readonly lacks?: Readonly<Partial<Record<GuardFeature, string>>> | undefined;
}

/** One resource, with a text under each of the names `a` and `b`. The lock of `a` is `orders/a`. @beta */
export interface GuardFixture<Handle> {
  /** Opens a guard as another process would: it should share nothing with the other guards but the resource. */
  open(options: GuardSuiteOptions): Promise<GuardUnderTest<Handle>>;
  /** Returns undefined before the first write. */
  read(handle: Handle, name: string): string | undefined | Promise<string | undefined>;
  /** Like `read`, it may return a promise, unless the guard lacks `asyncCallback`. */
  write(handle: Handle, name: string, value: string): unknown;
  /** Tries to commit as careless work would. A guard needs it unless it lacks `asyncCallback`, `rollback` or `transactionControl`. */
  commit?(handle: Handle): Promise<unknown>;
  /**
   * Takes and releases a lock, and returns a grant whose holder has not noticed the release. Only a guard that does not
   * accept `String(grant)` needs it.
   */
  acquire?(locks: LockClient, lock: string): Promise<PresentedGrant>;
  /** Removes the resource. The suite has closed the guards before. */
  close?(): Promise<unknown>;
}

/** @beta */
export interface GuardSuiteOptions extends Pick<GuardOptions, 'onAccept' | 'onReject'> {
  readonly locks: LockClient;
  readonly lock: string;
}

/** @beta */
export interface GuardUnderTest<Handle> extends Pick<Guard<Handle>, 'withFence' | 'close'> {
  withLock?<T>(
    name: string | readonly string[],
    callback: (handle: Handle) => T | PromiseLike<T>,
  ): Promise<T>;
}

/** @beta */
export type GuardFeature =
  /** The guard takes locks itself. */
  | 'withLock'
  /** `withLock` takes several names at once. */
  | 'multiLock'
  /** The work may return a promise. */
  | 'asyncCallback'
  /** The guard protects more than one name. */
  | 'names'
  /** Two guards can be open on one resource at once. */
  | 'sharing'
  /** The guard orders the reads and writes of holders that work at the same time. */
  | 'ordering'
  /** The writes of failed work are undone. */
  | 'rollback'
  /** The work can ask its handle to end the transaction, as with the statement `commit`. */
  | 'transactionControl'
  /** A handle fails after its work has ended, and the guard after `close`. */
  | 'lifetime'
  /** `withFence` takes a signal. */
  | 'signal'
  /** A handle fails after that signal has aborted. */
  | 'interruption'
  /** The guard calls `onAccept` and `onReject`. */
  | 'reports'
  /** The guard reads grants as data, so the suite can change their token, session and backend ID. */
  | 'grantData'
  /** The guard checks that a value is a grant of the right lock. */
  | 'verification';
