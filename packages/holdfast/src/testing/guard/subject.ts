/** What the guard suite needs to know about a guard. */
import type { LockClient } from '../../client/client.ts';
import type { GuardOptions } from '../../guard/grants/guard-options.ts';
import type { PresentedGrant } from '../../guard/grants/presented-grant.ts';
import type { Guard } from '../../guard/guard.ts';

/** @beta */
export interface GuardSubject<Handle> {
  /** Creates an empty resource with no data or high-water marks. Called once per test case. */
  create(): Promise<GuardFixture<Handle>>;
  /**
   * Features that your guard doesn't support, each mapped to a reason. Cases that need them are
   * skipped.
   */
  readonly lacks?: Readonly<Partial<Record<GuardFeature, string>>> | undefined;
}

/**
 * A resource that stores two strings, named `a` and `b`. They're protected by the locks `orders/a`
 * and `orders/b`.
 * @beta
 */
export interface GuardFixture<Handle> {
  /**
   * Opens a guard as if from a separate process. Guards should share nothing except the resource.
   */
  open(options: GuardSuiteOptions): Promise<GuardUnderTest<Handle>>;
  /** Reads a value. Returns `undefined` if it hasn't been written yet. */
  read(handle: Handle, name: string): string | undefined | Promise<string | undefined>;
  /**
   * Writes a value. Like `read`, it can return a promise unless the guard lacks `asyncCallback`.
   */
  write(handle: Handle, name: string, value: string): unknown;
  /**
   * Tries to commit through the handle, as a buggy callback might. Required unless the guard lacks
   * `asyncCallback`, `ordering`, `rollback`, or `transactionControl`.
   */
  commit?(handle: Handle): Promise<unknown>;
  /**
   * Acquires and releases a lock, and returns a grant whose holder hasn't noticed the release. You
   * only need this if your guard doesn't accept `String(grant)`.
   */
  acquire?(locks: LockClient, lock: string): Promise<PresentedGrant>;
  /** Removes the resource. Called after the suite closes the guards. */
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
  /** The guard can acquire locks itself. */
  | 'withLock'
  /** `withLock` accepts several lock names. */
  | 'multiLock'
  /** The callback can return a promise. */
  | 'asyncCallback'
  /** The guard protects more than one name. */
  | 'names'
  /** Two guards can be open on one resource at once. */
  | 'sharing'
  /** The guard orders reads and writes from concurrent holders. */
  | 'ordering'
  /** Writes are rolled back if the callback throws. */
  | 'rollback'
  /**
   * The callback can try to end the transaction through its handle, for example with a `commit`
   * statement.
   */
  | 'transactionControl'
  /**
   * A handle stops working once its callback finishes, and the guard stops working after `close`.
   */
  | 'lifetime'
  /** `withFence` accepts an abort signal. */
  | 'signal'
  /** A handle stops working once the call's signal is aborted. */
  | 'interruption'
  /** The guard calls `onAccept` and `onReject`. */
  | 'reports'
  /**
   * The guard accepts grants as plain data, so the suite can alter their token, session, and
   * backend ID.
   */
  | 'grantData'
  /** The guard verifies that a grant is well formed and belongs to the right lock. */
  | 'verification';
