/** The life of a handle, for the guards whose work is no transaction: files, Redis and objects. */
import { abortError, HoldfastError, invalidArgument, withOutcome } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';
import { checkRule, type TokenRule } from './fence.ts';
import type { GuardOptions } from './grants/guard-options.ts';
import type { PresentedGrant } from './grants/presented-grant.ts';
import { type FenceOptions, type Guard, withLockOf } from './guard.ts';

export interface WriteOptions {
  /** With `single-use` the write is refused if its token has written before. @beta @default 'reusable' */
  readonly rule?: TokenRule | undefined;
}

/** Errors: `invalid-argument`. */
export function ruleOf(options: WriteOptions = {}): TokenRule {
  checkOptions(options, { rule: true });
  return checkRule(options.rule);
}

interface HandleSource<Handle> {
  /** Verifies the grant and fences. The handle makes all its calls through `scope`. */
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
        'expected withFence(grant, callback, options), with a function as the callback',
      );
    }
    const scope = new CallbackScope([closing.signal, options.signal]);
    return await scope.run(async () => callback(await resource.open(presented, scope, options)));
  };
  const close = async (): Promise<void> => {
    closing.abort(new HoldfastError('closed', 'the guard has been closed'));
    await resource.close?.();
  };
  return {
    withLock: withLockOf(guardOptions, enter),
    withFence: enter,
    close,
    [Symbol.asyncDispose]: close,
  };
}

/** One run of a work. */
export class CallbackScope {
  readonly #signals: readonly (AbortSignal | undefined)[];
  #hasEnded = false;
  /** The writes that have taken effect, or may. */
  #writes = 0;

  constructor(signals: readonly (AbortSignal | undefined)[]) {
    this.#signals = signals;
  }

  /** Nothing is rolled back, so the outcome of work that fails after a write is unknown. */
  async run<T>(callback: () => Promise<T>): Promise<T> {
    try {
      return await this.read(callback);
    } catch (error) {
      throw this.#writes > 0 ? withOutcome(error, 'unknown') : error;
    } finally {
      this.#hasEnded = true;
    }
  }

  async read<T>(call: () => Promise<T>): Promise<T> {
    if (this.#hasEnded) {
      throw new HoldfastError(
        'closed',
        'the work of this handle has ended: await each call of the handle within the work',
      );
    }
    for (const signal of this.#signals) if (signal?.aborted) throw abortError(signal, 'rejected');
    return await call();
  }

  async write<T>(call: () => Promise<T>): Promise<T> {
    this.#writes++;
    try {
      return await this.read(call);
    } catch (error) {
      if (HoldfastError.is(error) && error.outcome === 'rejected') this.#writes--;
      throw error;
    }
  }
}
