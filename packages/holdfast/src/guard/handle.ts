/**
 * Manages a handle's lifetime for the guards that don't run their callback in a transaction: files,
 * Redis, and objects.
 */
import { abortError, HoldfastError, invalidArgument, withOutcome } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';
import { checkRule, type TokenRule } from './fence.ts';
import type { GuardOptions } from './grants/guard-options.ts';
import type { PresentedGrant } from './grants/presented-grant.ts';
import { type FenceOptions, type Guard, withLockOf } from './guard.ts';

export interface WriteOptions {
  /**
   * Set this to `single-use` to reject the write if its fencing token has already been used for
   * one.
   * @beta
   * @default 'reusable'
   */
  readonly rule?: TokenRule | undefined;
}

/** Returns the write's token rule. Throws `invalid-argument` for invalid options. */
export function ruleOf(options: WriteOptions = {}): TokenRule {
  checkOptions(options, { rule: true });
  return checkRule(options.rule);
}

interface HandleSource<Handle> {
  /**
   * Verifies the grant and fences off earlier holders. The handle must make every call through
   * `scope`.
   */
  open(presented: PresentedGrant, scope: CallbackScope, options: FenceOptions): Promise<Handle>;
  close?(): Promise<void>;
}

export function createGuard<Handle>(
  guardOptions: GuardOptions,
  resource: HandleSource<Handle>,
): Guard<Handle> {
  const closing = new AbortController();
  const enter: Guard<Handle>['withFence'] = async (presented, callback, options = {}) => {
    checkOptions(options, { lock: 'string', waitTimeout: true, signal: true });
    if (typeof callback !== 'function') {
      throw invalidArgument(
        'The callback must be a function. Call `withFence(grant, callback, options)`.',
      );
    }
    const scope = new CallbackScope([closing.signal, options.signal]);
    const handle = await scope.run(() => resource.open(presented, scope, options));
    try {
      return await callback(handle);
    } catch (error) {
      // Nothing rolls back what the callback did before it failed.
      throw withOutcome(error, 'unknown');
    } finally {
      scope.end();
    }
  };
  const close = async (): Promise<void> => {
    closing.abort(new HoldfastError('closed', 'The guard has been closed.'));
    await resource.close?.();
  };
  return {
    withLock: withLockOf(guardOptions, enter),
    withFence: enter,
    close,
    [Symbol.asyncDispose]: close,
  };
}

/** Tracks one invocation of a callback. */
export class CallbackScope {
  readonly #signals: readonly (AbortSignal | undefined)[];
  #hasEnded = false;

  constructor(signals: readonly (AbortSignal | undefined)[]) {
    this.#signals = signals;
  }

  /** Makes one of the handle's calls, unless the callback has finished or was aborted. */
  async run<T>(call: () => Promise<T>): Promise<T> {
    if (this.#hasEnded) {
      throw new HoldfastError(
        'closed',
        "This handle can't be used after its callback has finished. Await every call to the handle inside the callback.",
      );
    }
    for (const signal of this.#signals) if (signal?.aborted) throw abortError(signal, 'rejected');
    return await call();
  }

  end(): void {
    this.#hasEnded = true;
  }
}
