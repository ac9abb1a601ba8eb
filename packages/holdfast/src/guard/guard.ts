/** The one way to use a guard: it raises the mark first, and then gives the work a handle to read and write with. */

import type { Grant } from '../client/grant.ts';
import type { Lockable, WithLockOptions } from '../client/primitives/lockable.ts';
import type { Duration } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { GuardOptions, WitnessOption } from './grants/guard-options.ts';
import type { PresentedGrant } from './grants/presented-grant.ts';

export interface Guard<Handle> extends AsyncDisposable {
  /**
   * Runs the callback while holding a lock, after fencing off all earlier holders. Only what the callback does through its
   * handle is protected, and a write that the resource has accepted counts even if the lock is lost afterward. It needs the
   * `locks` option.
   *
   * The lock is kept until the callback finishes, unless you set `holdTimeout`. Once the callback has started, `stale-token` and
   * `lock-lost` have an unknown outcome.
   *
   * @example await guard.withLock('data', (files) => files.write('balance', '100'));
   */
  withLock<T>(
    name: string | readonly string[],
    callback: (handle: Handle, grant: Grant) => T | PromiseLike<T>,
    options?: WithLockOptions,
  ): Promise<T>;
  /**
   * Runs the callback under a grant that you or another process already hold, after fencing off all earlier holders. The handle
   * stops working when the callback finishes. Errors: `stale-token`, `token-too-old`, `wrong-lock`, `backend-mismatch`,
   * `invalid-token`.
   *
   * @example await guard.withFence(leadership, (files) => files.write('state', state));
   */
  withFence<T>(
    grant: PresentedGrant,
    callback: (handle: Handle) => T | PromiseLike<T>,
    options?: FenceOptions,
  ): Promise<T>;
  /** Closes the guard. Your lock client and the resource's own client stay open. */
  close(): Promise<void>;
}

export interface FenceOptions {
  /** The lock to which the grant must belong. Without this check, the grant for one seat could book another. */
  readonly lock?: string | undefined;
  /** How long to wait for an earlier holder that is still inside the resource. */
  readonly waitTimeout?: Duration | undefined;
  /** Cancels the call when it aborts. */
  readonly signal?: AbortSignal | undefined;
}

type LockSource = Pick<GuardOptions, 'locks' | 'kind'> & WitnessOption;

/** Makes the `withLock` of a guard from its `withFence`. */
export function withLockOf<Handle>(
  source: LockSource,
  withFence: Guard<Handle>['withFence'],
): Guard<Handle>['withLock'] {
  return async (name, callback, options = {}) => {
    const lock = chooseLock(source, name);
    checkCallback(callback);
    const { waitTimeout, signal } = options;
    const use = (grant: Grant, begin: () => void) => {
      const start = (handle: Handle) => {
        begin();
        return callback(handle, grant);
      };
      return withFence(grant, start, { waitTimeout, signal });
    };
    return await lock.use(use, options);
  };
}

/** The lock that `withLock` takes. Errors: `invalid-argument`, `unsupported`. */
function chooseLock(
  { locks, kind = 'lock', witnesses }: LockSource,
  name: string | readonly string[],
): Lockable<Grant> {
  if (kind !== 'lock') {
    throw invalidArgument(
      `withLock takes a plain lock: acquire the ${kind} yourself, and call withFence(grant, callback)`,
    );
  }
  if (!locks)
    throw invalidArgument('withLock takes the lock itself: open the guard with { locks }');
  if (typeof name !== 'string' && !Array.isArray(name)) {
    throw invalidArgument(`withLock: expected the name of a lock, or a list of names, got ${name}`);
  }
  if (witnesses && typeof name !== 'string')
    throw new HoldfastError('unsupported', 'with witnesses, withLock takes one name');
  return locks.createLock(name, { witnesses });
}

/** Errors: `invalid-argument`. */
export function checkCallback(callback: unknown): void {
  if (typeof callback === 'function') return;
  throw invalidArgument(
    'expected withLock(name, callback, options), with a function as the callback',
  );
}
