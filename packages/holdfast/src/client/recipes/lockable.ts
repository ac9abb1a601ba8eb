/** The four ways to take a lock, which all kinds of locks share. */

import { waitAtMost } from '../../base/clock.ts';
import type { Mode } from '../../engine/contract.ts';
import type { Witnesses } from '../../model/certification.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { OptionNames } from '../../model/options.ts';
import type { TimeLimitOption } from '../../model/time-limit.ts';
import { type AcquireOptions, acquire, type TryOptions } from '../acquire.ts';
import type { ClientContext } from '../context.ts';
import { Grant, type GrantInit } from '../grant.ts';
import { mayWait, TRY_TIMEOUT_MS, WAIT_OPTIONS, withLimits } from '../limits.ts';
import type { RecipeKind } from '../report/instrumentation.ts';
import {
  type FenceOptions,
  runWithGrant,
  type TryResult,
  tryRunWithGrant,
  type Use,
  unguarded,
} from '../run-with-grant.ts';
import { findPosition, notAcquiredError } from '../waiting.ts';
import { acquireCertified } from './certified.ts';

export interface TtlOptions {
  /** How long the lock stays taken after its holder crashes or loses its connection. Default: that of the client. */
  readonly ttl?: Duration | undefined;
}

export interface ExclusiveOptions extends TtlOptions {
  /** They certify each grant, so that the engine need not be trusted; see `holdfast/witness`. */
  readonly witnesses?: Witnesses | undefined;
}

export interface RunOptions extends AcquireOptions, FenceOptions, TimeLimitOption {}

/** What makes one kind of lock differ from another. @internal */
export interface LockTerms<G extends Grant> extends ExclusiveOptions {
  readonly kind: RecipeKind;
  /** Without the namespace. */
  readonly names: readonly string[];
  readonly mode: Mode;
  readonly value?: string;
  readonly delayMs?: number;
  readonly toGrant: (init: GrantInit) => G;
}

const ACQUIRE_OPTIONS: OptionNames<AcquireOptions> = {
  ...WAIT_OPTIONS,
  ttl: true,
  within: true,
  onWait: 'function',
};

/** A try must end, but a guard may first have to remove a paused holder. */
const TRY_FENCE_MS = 10_000;

export class Lockable<G extends Grant> {
  readonly #context: ClientContext;
  readonly #terms: LockTerms<G>;

  /** @internal */
  constructor(context: ClientContext, terms: LockTerms<G>) {
    this.#context = context;
    this.#terms = terms;
  }

  /** Waits until the lock is free. */
  acquire(options: AcquireOptions = {}): Promise<G> {
    // Only a try ends without a grant or an error.
    return this.#acquire(options, false) as Promise<G>;
  }

  /** Returns `undefined` if the lock is not free. */
  async tryAcquire(options: TryOptions = {}): Promise<G | undefined> {
    if ((options as AcquireOptions)?.wait !== undefined) {
      throw invalidArgument(
        'wait: this call never waits for the lock; use acquire({ wait }) to wait for a time',
      );
    }
    return await this.#acquire({ ...options, wait: 0 }, true);
  }

  /**
   * Acquires the lock, runs `work`, and releases the lock. Rejects with `grant-lost` if the grant was lost
   * before the work ended, because another holder may have run at the same time. `signal` ends the wait.
   * While the work runs, it aborts the signal of the grant. A call that the holder awaits fails with `deadlock`.
   */
  async run<T>(work: (grant: G) => T | Promise<T>, options: RunOptions = {}): Promise<T> {
    return await this.use(unguarded(work), options);
  }

  /** Like `run`, but does nothing if the lock is not free. */
  async tryRun<T>(
    work: (grant: G) => T | Promise<T>,
    options: TryOptions & FenceOptions & TimeLimitOption = {},
  ): Promise<TryResult<T>> {
    const { guards, signal, timeLimit, ...rest } = { ...options };
    const take = () => this.tryAcquire({ ...rest, signal });
    const limits = { guards, signal, timeLimit, wait: TRY_FENCE_MS };
    return await tryRunWithGrant(this.#context, take, unguarded(work), limits);
  }

  /** Like `run`, for guards, which decide themselves whether the work counts. @internal */
  use<T>(use: Use<G, T>, options: RunOptions): Promise<T> {
    return runWithGrant(this.#context, (rest) => this.acquire(rest), use, options);
  }

  /** A client that drains waits for the call and for its grant. */
  async #acquire(options: AcquireOptions, isTry: boolean): Promise<G | undefined> {
    const endWork = this.#context.drain.beginWork();
    let grant: G | undefined;
    try {
      grant = await takeLock(this.#context, this.#terms, options, isTry);
      return grant;
    } finally {
      if (grant) grant.onEnd(endWork);
      else endWork();
    }
  }
}

/** Acquires a lock within the limits of a call, and reports that to the observer and the tracer. @internal */
export async function takeLock<G extends Grant>(
  context: ClientContext,
  terms: LockTerms<G>,
  options: AcquireOptions,
  isTry: boolean,
): Promise<G | undefined> {
  const { kind, mode, value, delayMs, witnesses } = terms;
  const name = terms.names.join('", "');
  const names = terms.names.map((one) => context.namespace + one);
  const within = checkWithin(options?.within);
  const take = async (signal: AbortSignal): Promise<G | undefined> => {
    const { ttl = terms.ttl, onWait, wait } = options;
    const request = {
      name,
      names,
      mode,
      value,
      delayMs,
      ttl,
      within,
      onWait,
      wait: mayWait(options),
      untilMs: wait ? context.clock.now() + parseDuration(wait, 'wait') : undefined,
    };
    const { claim, certification } = witnesses
      ? await acquireCertified(context, { ...request, witnesses }, signal)
      : { claim: await acquire(context, request, signal) };
    if (!claim) {
      if (isTry) return undefined;
      const position = await waitAtMost(
        context.clock,
        TRY_TIMEOUT_MS / 4,
        findPosition(context, { names, token: 0 }),
      );
      throw notAcquiredError(name, position?.holder);
    }
    const canDetach = kind !== 'multi-lock' && kind !== 'election' && !delayMs && !witnesses;
    return terms.toGrant({ context, claim, kind, name, canDetach, within, certification });
  };
  const call = () =>
    withLimits(context, options, take, { names: ACQUIRE_OPTIONS, until: within?.endSignal });
  try {
    return await (context.instrumentation?.acquire(
      { recipe: kind, name: terms.names.join(' ') },
      call,
    ) ?? call());
  } catch (error) {
    // The claim got no answer in time, but a read has shown a holder.
    if (isTry && HoldfastError.is(error, 'not-acquired')) return undefined;
    if (!HoldfastError.is(error, 'closed')) throw error;
    throw new HoldfastError('closed', `"${name}": ${error.message}`, { outcome: error.outcome });
  }
}

function checkWithin(within: Grant | undefined): Grant | undefined {
  if (within !== undefined && !(within instanceof Grant)) {
    throw invalidArgument('within: expected a grant; for a tick, pass `tick.grant`');
  }
  within?.ensureHeld();
  return within;
}
