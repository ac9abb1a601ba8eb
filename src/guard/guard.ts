/** The one way to use a guard: it raises the mark first, and then gives the work a handle to read and write with. */

import type { AcquireOptions } from '../client/acquire.ts';
import type { Grant } from '../client/grant.ts';
import type { Duration } from '../model/duration.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../model/errors.ts';
import { TOO_OLD_RETRIES } from '../model/grant.ts';
import type { GuardOptions, WitnessOption } from './grants/guard-options.ts';
import type { PresentedGrant } from './grants/presented-grant.ts';

export interface Guard<Handle> extends AsyncDisposable {
  /**
   * Takes the lock, raises its mark, runs the work, and releases the lock. Only what the work does through its handle
   * is protected. The resource decides the outcome: what it has accepted counts, even if the lock is lost afterwards.
   * `stale` and `grant-lost` have an unknown outcome once the work has begun. Needs the option `hf`.
   */
  withLock<T>(
    name: string | readonly string[],
    work: (handle: Handle, grant: Grant) => T | PromiseLike<T>,
    options?: AcquireOptions,
  ): Promise<T>;
  /**
   * Raises the mark with a grant that this or another process holds, and runs the work. The handle fails once the work
   * has ended. Errors: `stale`, `too-old`, `wrong-lock`, `token-invalid`.
   */
  enter<T>(
    grant: PresentedGrant,
    work: (handle: Handle) => T | PromiseLike<T>,
    options?: EnterOptions,
  ): Promise<T>;
  /** Does not close `hf`, or the client of the resource. */
  close(): Promise<void>;
}

export interface EnterOptions {
  /** The lock that the grant must be of. Without it, the grant of one seat could book another. */
  readonly lock?: string | undefined;
  /** How long to wait for an earlier holder that is still inside the resource. */
  readonly wait?: Duration | undefined;
  /** Cancels the call when it aborts. */
  readonly signal?: AbortSignal | undefined;
}

/** Makes the `withLock` of a guard from its `enter`. */
export function withLockOf<Handle>(
  { hf, kind = 'lock', witnesses }: Pick<GuardOptions, 'hf' | 'kind'> & WitnessOption,
  enter: Guard<Handle>['enter'],
): Guard<Handle>['withLock'] {
  return async (name, work, options = {}) => {
    if (kind !== 'lock') {
      throw invalidArgument(
        `withLock takes a plain lock: acquire the ${kind} yourself, and call enter(grant, work)`,
      );
    }
    if (!hf) throw invalidArgument('withLock takes the lock itself: open the guard with { hf }');
    if (typeof work !== 'function') {
      throw invalidArgument('expected withLock(name, work, options), with a function as the work');
    }
    if (witnesses && typeof name !== 'string')
      throw new HoldfastError('unsupported', 'with witnesses, withLock takes one name');
    const lock = typeof name === 'string' ? hf.lock(name, { witnesses }) : hf.locks?.(name);
    if (!lock)
      throw new HoldfastError('unsupported', 'on Kubernetes Leases, withLock takes one name');
    const { wait, signal } = options;
    let hasBegun = false;
    const enterWith = (grant: Grant) => {
      const begin = (handle: Handle) => {
        hasBegun = true;
        return work(handle, grant);
      };
      return enter(grant, begin, { wait, signal });
    };
    for (let retries = TOO_OLD_RETRIES; ; retries--) {
      try {
        return await resultOf(enterWith, (held) => lock.run(held, options));
      } catch (error) {
        // The work may have had effects that this guard does not know of.
        const isLoss = HoldfastError.is(error, 'grant-lost') || HoldfastError.is(error, 'stale');
        if (hasBegun && isLoss) throw withOutcome(error, 'unknown');
        if (hasBegun || retries === 0 || !HoldfastError.is(error, 'too-old')) throw error;
      }
    }
  };
}

/** `run` doubts work whose lock was lost. But what a guard has accepted counts, and a refused fence has no effect. */
async function resultOf<T>(
  work: (grant: Grant) => Promise<T>,
  run: (work: (grant: Grant) => Promise<T>) => Promise<T>,
): Promise<T> {
  let result: Promise<T> | undefined;
  try {
    return await run((grant) => {
      result = work(grant);
      return result;
    });
  } catch (error) {
    if (result) return await result;
    throw error;
  }
}
