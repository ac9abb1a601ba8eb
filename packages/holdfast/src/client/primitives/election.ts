/**
 * Leader election is a lock whose holder publishes a value to observers. Each term has a higher
 * fencing token.
 */

import type { LockRequest } from '../../backend/contract.ts';
import { linkAbort } from '../../base/abort.ts';
import { sleep } from '../../base/clock.ts';
import { toText } from '../../base/thrown.ts';
import { checkWitnesses } from '../../model/certification.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkName, checkText } from '../../model/names.ts';
import { checkCallback, checkOptions, checkSignal, type OptionNames } from '../../model/options.ts';
import type { HoldTimeoutOption } from '../../model/timeout.ts';
import type { Token } from '../../model/token.ts';
import type { AcquireOptions } from '../acquire.ts';
import type { ClientContext } from '../context.ts';
import { Grant } from '../grant.ts';
import {
  type ObserveOptions,
  WAIT_OPTIONS,
  type WaitOptions,
  whileOpen,
  withLimits,
} from '../limits.ts';
import { isAbort, isStopError, LATE_CALLBACK_MS } from '../stopping.ts';
import {
  type ExclusiveOptions,
  type GuardsOption,
  type LockTerms,
  runWithLock,
  takeLock,
} from './lockable.ts';

export interface CampaignOptions extends WaitOptions, Pick<AcquireOptions, 'within'> {
  /** The value that observers see while you're the leader. You can change it with `proclaim`. */
  readonly value?: string | undefined;
}

export interface LeadOptions extends CampaignOptions, GuardsOption {}

const CAMPAIGN_OPTIONS: OptionNames<CampaignOptions> = {
  ...WAIT_OPTIONS,
  value: 'string',
  within: true,
};

const LEAD_OPTIONS: OptionNames<LeadOptions> = { ...CAMPAIGN_OPTIONS, guards: true };

export interface Leader {
  readonly value: string;
  /** The leader's holder name, or `undefined` if the leader is a native etcd client. */
  readonly holder: string | undefined;
  /** The leader's fencing token, which increases with each term. */
  readonly token: Token;
}

const PASSING_FENCE_CODES: readonly string[] = ['unavailable', 'deadline-exceeded', 'stale-token'];
const FENCE_RETRY_MS = 1_000;

export class Election {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #options: ExclusiveOptions;

  /** @internal */
  constructor(name: string, context: ClientContext, options: ExclusiveOptions = {}) {
    checkOptions(options, { ttl: true, witnesses: true });
    checkWitnesses(options.witnesses);
    this.#options = options;
    this.name = checkName(name, context.namespace);
    this.#context = context;
  }

  /**
   * Waits until this process is the leader, and returns a leadership that you must resign. Prefer `lead`, which also campaigns
   * again after a loss.
   */
  async campaign(options: CampaignOptions = {}): Promise<Leadership> {
    checkOptions(options, CAMPAIGN_OPTIONS);
    const { value, ...rest } = options;
    return (await takeLock(this.#context, this.#toTerms(value), { options: rest }))!;
  }

  /**
   * Runs the callback once as the leader. Unlike `lead`, it throws `lock-lost` instead of campaigning again if the leadership is
   * lost.
   */
  async run<T>(
    callback: (leadership: Leadership) => T | Promise<T>,
    options: LeadOptions & HoldTimeoutOption = {},
  ): Promise<T> {
    checkOptions(options, { ...LEAD_OPTIONS, holdTimeout: true });
    checkCallback(callback);
    const result = await this.#untilDrain(options, ({ value, ...rest }) =>
      runWithLock(this.#context, this.#toTerms(value), { task: { callback }, options: rest }),
    );
    return result.value as T;
  }

  /**
   * Runs the callback while this process is the leader. If the leadership is lost, its signal aborts, and once the callback has
   * stopped, the process campaigns again.
   *
   * Resolves when the callback returns while still leading or after `resign`, when your `signal` aborts, or when the client
   * closes. Any other error from the callback is thrown, or only logged if your `signal` has aborted.
   *
   * @example
   * await locks.election('poller').lead(async ({ signal }) => {
   *   while (!signal.aborted) await poll(signal);
   * });
   */
  async lead(
    callback: (leadership: Leadership) => unknown,
    options: LeadOptions = {},
  ): Promise<void> {
    checkCallback(callback);
    checkOptions(options, LEAD_OPTIONS);
    await this.#untilDrain(options, (linked) => this.#lead(callback, linked));
  }

  #toTerms(value = ''): LockTerms<Leadership> {
    return {
      kind: 'election',
      names: [this.name],
      mode: 'exclusive',
      value: checkText(value, 'value'),
      ...this.#options,
      toGrant: (init) => new Leadership(init),
    };
  }

  /**
   * Aborts the leader's signal when the client starts draining, because a leader runs until it's
   * told to stop.
   */
  async #untilDrain<T>(
    options: LeadOptions,
    call: (options: LeadOptions) => Promise<T>,
  ): Promise<T> {
    checkSignal(options.signal);
    const { drain } = this.#context;
    const { signal, unlink } = linkAbort(options.signal, drain.signal);
    try {
      return await call({ ...options, signal });
    } finally {
      unlink();
      // Programs often exit when this call returns, so wait for the other tasks to drain first.
      // With `within`, the caller is one of those tasks, so it can't wait.
      const isDrained = drain.signal.aborted && signal.reason === drain.signal.reason;
      if (isDrained && !options.within) await drain.ended.promise;
    }
  }

  async #lead(
    callback: (leadership: Leadership) => unknown,
    { value, ...options }: LeadOptions,
  ): Promise<void> {
    for (;;) {
      let hasFenceFailed = false;
      const onFenceFailure = (): void => {
        hasFenceFailed = true;
      };
      /**
       * Set if the callback throws. We ignore the error's code, because it may be about a different
       * lock or client.
       */
      let failure: { readonly wasLost: boolean } | undefined;
      let hasResigned: boolean | undefined;
      const leadOnce = async (leadership: Leadership): Promise<void> => {
        const cancelWarning = this.#warnIfCallbackContinues(leadership);
        try {
          await callback(leadership);
          hasResigned = leadership.lossReason === 'released';
        } catch (error) {
          hasResigned = leadership.lossReason === 'released' && isAbort(error, leadership.signal);
          failure = { wasLost: await wasLost(leadership, options.signal) };
          throw error;
        } finally {
          cancelWarning();
        }
      };
      try {
        const call = { task: { callback: leadOnce }, options, onFenceFailure };
        await runWithLock(this.#context, this.#toTerms(value), call);
        return;
      } catch (error) {
        if (hasResigned) return;
        if (options.signal?.aborted) {
          if (failure && !failure.wasLost) this.#logUnlessAbort(error, options.signal);
          return;
        }
        if (!failure && HoldfastError.is(error, 'closed')) return;
        if (hasFenceFailed && (await this.#pauseAfterFence(error, options))) continue;
        // If the leadership was already lost, treat the error as a consequence of that.
        const isLost = failure?.wasLost ?? HoldfastError.is(error, 'lock-lost');
        if (!isLost) throw error;
        if (this.#context.closing()) return this.#logUnlessAbort(error);
        if (options.within?.held === false) throw error;
        this.#context.log('warn', `Lost the leadership of "${this.name}": ${toText(error)}`, {
          error,
        });
      }
    }
  }

  /**
   * Backs off after a guard fails to fence, or returns false if the error is permanent. We retry
   * because there would be no leader if every candidate gave up while a resource restarts.
   */
  async #pauseAfterFence(error: unknown, { signal }: LeadOptions): Promise<boolean> {
    if (!HoldfastError.is(error) || !PASSING_FENCE_CODES.includes(error.code)) return false;
    const { clock, log } = this.#context;
    const text = `Campaigning for "${this.name}" again, because a guard couldn't fence off earlier leaders: ${error}`;
    log('error', text, { election: this.name, error });
    await sleep(clock, FENCE_RETRY_MS, signal).catch(() => {});
    return true;
  }

  /**
   * Warns if the callback keeps running after the leadership is lost, because this process can't
   * campaign until it finishes. Returns a function that cancels the warning.
   */
  #warnIfCallbackContinues(leadership: Leadership): () => void {
    const { clock, log } = this.#context;
    const text = `The leadership of "${this.name}" was lost, but the callback is still running, so this process can't campaign again. Make the callback stop when its signal aborts.`;
    const warn = (): void => log('error', text, { election: this.name });
    let isCancelled = false;
    let cancelTimer = (): void => {};
    leadership.onEnd(() => {
      if (isCancelled || leadership.lossReason === 'released' || leadership.lossReason === 'closed')
        return;
      cancelTimer = clock.wakeAt(clock.now() + LATE_CALLBACK_MS, warn, true);
    });
    return () => {
      isCancelled = true;
      cancelTimer();
    };
  }

  /**
   * `lead` resolves if the callback was told to stop, so log any cleanup error that would otherwise
   * go unnoticed.
   */
  #logUnlessAbort(error: unknown, signal?: AbortSignal): void {
    if (isStopError(error, signal)) return;
    const text = `The leader callback for "${this.name}" failed while stopping: ${toText(error)}`;
    this.#context.log('error', text, { election: this.name, error });
  }

  /** Returns the current leader, or `undefined` if there isn't one. */
  async leader(options: WaitOptions = {}): Promise<Leader | undefined> {
    const { reader, namespace } = this.#context;
    const { holders } = await withLimits(this.#context, options, (signal) =>
      reader.queue(namespace + this.name, signal),
    );
    return leaderOf(holders);
  }

  /**
   * Watches who the leader is. Yields the current leader, then each change, and `undefined` while there's no leader. It may skip
   * a leader that's replaced quickly, but never yields an older one after a newer one. Stops when `signal` aborts or the client
   * closes.
   */
  async *observe(
    options: ObserveOptions = {},
  ): AsyncGenerator<Leader | undefined, void, undefined> {
    const { reader, namespace } = this.#context;
    const follow = (signal: AbortSignal) => reader.followHolders(namespace + this.name, signal);
    let newest: Token = 0;
    let last: Leader | undefined | null = null;
    for await (const holders of whileOpen(this.#context, options, follow)) {
      const leader = leaderOf(holders);
      // Restoring a backup can bring back an earlier leader.
      if (leader && leader.token < newest) continue;
      if (last !== null && last?.token === leader?.token && last?.value === leader?.value) continue;
      newest = leader?.token ?? newest;
      last = leader;
      yield leader;
    }
  }
}

function leaderOf([first]: readonly LockRequest[]): Leader | undefined {
  return first && { value: first.value ?? '', holder: first.holder, token: first.token };
}

/** A leader's grant, which adds methods for resigning and publishing a value. */
export class Leadership extends Grant {
  /** Changes the value that observers see. @beta */
  readonly proclaim = (value: string, options: WaitOptions = {}): Promise<void> =>
    this.setValue(value, options);

  /** Steps down, so that the next candidate becomes the leader. It's safe to call twice. */
  readonly resign = (): Promise<void> => this.release();
}

/**
 * Checks whether the leadership was lost. If it still looks held, this asks the backend, because a
 * guard may reject a write before the session notices that an operator deleted the lock request.
 */
async function wasLost(leadership: Leadership, signal: AbortSignal | undefined): Promise<boolean> {
  if (leadership.held) {
    const { context, session, lockRequest } = leadership;
    const check = (limit: AbortSignal) =>
      session.send({ type: 'write', expect: [], holds: lockRequest.holds, changes: [] }, limit);
    const response = await withLimits(context, { waitTimeout: 0, signal }, check).catch(
      () => undefined,
    );
    if (leadership.held) return response?.type === 'not-held';
  }
  return leadership.lossReason !== 'released';
}
