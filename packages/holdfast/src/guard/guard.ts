/**
 * The interface that guards share. A guard first advances the high-water mark, and then gives the
 * callback a handle for reading and writing.
 */

import type { Grant } from '../client/grant.ts';
import type { Lockable, WithLockOptions } from '../client/primitives/lockable.ts';
import type { Duration } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { GuardOptions, WitnessOption } from './grants/guard-options.ts';
import type { PresentedGrant } from './grants/presented-grant.ts';

export interface Guard<Handle> extends AsyncDisposable {
  /**
   * Runs the callback while holding a lock, after fencing off all earlier holders. Only what the
   * callback does through its handle is protected. A write that the resource has accepted stays in
   * place even if the lock is lost afterward. The guard must have been opened with the `locks`
   * option.
   *
   * The lock is kept until the callback finishes, unless you set `holdTimeout`. Once the callback
   * has started, every `HoldfastError` from this call has an unknown outcome, because some writes
   * may already have been applied.
   *
   * @example await guard.withLock('data', (files) => files.write('balance', '100'));
   */
  withLock<T>(
    name: string | readonly string[],
    callback: (handle: Handle, grant: Grant) => T | PromiseLike<T>,
    options?: WithLockOptions,
  ): Promise<T>;
  /**
   * Runs the callback under a grant that you or another process already hold, after fencing off all
   * earlier holders. The handle stops working when the callback finishes.
   *
   * Throws `stale-token` if a newer holder has already used the resource. Can also throw
   * `token-too-old`, `wrong-lock`, `backend-mismatch`, or `invalid-token`. Once the callback has
   * started, every `HoldfastError` from this call has an unknown outcome.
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
  /**
   * The lock that the grant must be for. Without this check, a grant for one seat could be used to
   * book another.
   */
  readonly lock?: string | undefined;
  /** How long to wait for an earlier holder that's still using the resource. */
  readonly waitTimeout?: Duration | undefined;
  /** Cancels the call when it aborts. */
  readonly signal?: AbortSignal | undefined;
}

type LockSource = Pick<GuardOptions, 'locks' | 'kind'> & WitnessOption;

/** Builds a guard's `withLock` on top of its `withFence`. */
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

/** Returns the lock for `withLock` to acquire. Can throw `invalid-argument` or `unsupported`. */
function chooseLock(
  { locks, kind = 'lock', witnesses }: LockSource,
  name: string | readonly string[],
): Lockable<Grant> {
  if (kind !== 'lock') {
    throw invalidArgument(
      `\`withLock\` only acquires plain locks. Acquire the ${kind} yourself, and then call \`withFence(grant, callback)\`.`,
    );
  }
  if (!locks)
    throw invalidArgument('`withLock` needs a lock client. Open the guard with `{ locks }`.');
  if (typeof name !== 'string' && !Array.isArray(name)) {
    throw invalidArgument(
      `\`withLock\` expects a lock name or an array of names, but got ${name}.`,
    );
  }
  if (witnesses && typeof name !== 'string')
    throw new HoldfastError(
      'unsupported',
      '`withLock` only takes one name when the guard uses witnesses.',
    );
  return locks.createLock(name, { witnesses });
}

/** Throws `invalid-argument` unless `callback` is a function. */
export function checkCallback(callback: unknown): void {
  if (typeof callback === 'function') return;
  throw invalidArgument(
    'The callback must be a function. Call `withLock(name, callback, options)`.',
  );
}
