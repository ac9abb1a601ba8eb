/** The four ways to take a lock, which all kinds of locks share. */
import type { Duration } from '../../model/duration.ts';
import { type ClientContext, instrumented } from '../context.ts';
import type { Grant } from '../grant.ts';
import type { RecipeEvent } from '../instrumentation.ts';
import type { AcquireOptions, TryOptions } from '../acquire.ts';
import {
  type FenceOptions,
  runWithGrant,
  type TryResult,
  tryRunWithGrant,
} from '../run-with-grant.ts';

export interface TtlOptions {
  /** How long the lock stays taken after its holder crashes or loses its connection. Default: that of the client. */
  readonly ttl?: Duration | undefined;
}

export interface RunOptions extends AcquireOptions, FenceOptions {}

export const NO_OPTIONS: AcquireOptions = {};

export abstract class Lockable<G extends Grant> {
  readonly #context: ClientContext;
  readonly #ttl: Duration | undefined;

  /** @internal */
  constructor(context: ClientContext, { ttl }: TtlOptions) {
    this.#context = context;
    this.#ttl = ttl;
  }

  /** Waits until the lock is free. */
  acquire(options: AcquireOptions = NO_OPTIONS): Promise<G> {
    // A claim that may wait ends in a grant or an error.
    return this.#acquire(options, true) as Promise<G>;
  }

  /** Returns `undefined` if the lock is not free. */
  tryAcquire(options: TryOptions = NO_OPTIONS): Promise<G | undefined> {
    return this.#acquire(options, false);
  }

  /**
   * Acquires the lock, runs `work`, and releases the lock. Rejects with `grant-lost` if the grant was lost
   * before the work ended, because another holder may have run at the same time. `signal` ends the wait.
   * While the work runs, it aborts the signal of the grant.
   */
  run<T>(work: (grant: G) => T | Promise<T>, options: RunOptions = NO_OPTIONS): Promise<T> {
    return runWithGrant(this.#context, (rest) => this.acquire(rest), work, options);
  }

  /** Like `run`, but does nothing if the lock is not free. */
  tryRun<T>(
    work: (grant: G) => T | Promise<T>,
    options: TryOptions & FenceOptions = NO_OPTIONS,
  ): Promise<TryResult<T>> {
    return tryRunWithGrant(this.#context, (rest) => this.tryAcquire(rest), work, options);
  }

  async #acquire(given: AcquireOptions, mayWait: boolean): Promise<G | undefined> {
    const options = withTtl(given, this.#ttl);
    const end = this.#context.drain.beginWork();
    let grant: G | undefined;
    try {
      grant = await instrumented(this.#context, this.event, () => this.take(options, mayWait));
      return grant;
    } finally {
      if (grant) grant.onEnd(end);
      else end();
    }
  }

  /** @internal */
  protected abstract get event(): RecipeEvent;
  /** @internal */
  protected abstract take(options: AcquireOptions, mayWait: boolean): Promise<G | undefined>;
}

/** The TTL of a call takes precedence. Invalid options stay as they are, for the check that follows. */
function withTtl(options: AcquireOptions, ttl: Duration | undefined): AcquireOptions {
  if (ttl === undefined || typeof options !== 'object') return options;
  return { ...options, ttl: options?.ttl ?? ttl };
}
