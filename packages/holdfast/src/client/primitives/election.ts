/**
 * Leader election is a lock whose holder publishes a value to observers. Each term has a higher
 * fencing token.
 */

import { isTransient, type LockRequest } from '../../backend/contract.ts';
import { linkAbort } from '../../base/abort.ts';
import { sleep } from '../../base/clock.ts';
import { toText } from '../../base/thrown.ts';
import { checkWitnesses } from '../../model/certification.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkName, checkText } from '../../model/names.ts';
import { isNonRetryable } from '../../model/non-retryable.ts';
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
import { describeError } from '../report/describe-error.ts';
import { HEALTHY_TERM_MS, reportFailingLeader } from '../report/failing-leaders.ts';
import { parseTtl } from '../session/sessions.ts';
import { isStopError, LATE_CALLBACK_MS } from '../stopping.ts';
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

/** `lead` doesn't take a `waitTimeout`, because it campaigns until you stop it with `signal`. */
export interface LeadOptions extends Omit<CampaignOptions, 'waitTimeout'>, GuardsOption {}

const CAMPAIGN_OPTIONS: OptionNames<CampaignOptions> = {
  ...WAIT_OPTIONS,
  value: 'string',
  within: true,
};

const LEAD_OPTIONS: OptionNames<LeadOptions> = {
  signal: true,
  value: 'string',
  within: true,
  guards: true,
};

export interface Leader {
  readonly value: string;
  /** The leader's holder name, or `undefined` if the leader is a native etcd client. */
  readonly holder: string | undefined;
  /** The leader's fencing token, which increases with each term. */
  readonly token: Token;
}

/** Why a term ended early, or never began. */
interface Interruption {
  /**
   * The step that failed. `loss` takes precedence over `guards` and `callback`, because they usually
   * throw when the leadership is lost.
   */
  readonly cause: 'campaign' | 'guards' | 'callback' | 'loss';
  readonly error: unknown;
  /** How long the callback ran. */
  readonly ledMs: number;
}

/** How much of the setup has worked so far in one call to `lead`. */
interface Progress {
  /** Whether the backend has ever accepted this call as a candidate. */
  hasReachedBackend: boolean;
  hasLed: boolean;
}

const FIRST_BACKOFF_MS = 1_000;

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
   * again after a loss or an error.
   */
  async campaign(options: CampaignOptions = {}): Promise<Leadership> {
    checkOptions(options, CAMPAIGN_OPTIONS);
    const { value, ...rest } = options;
    return (await takeLock(this.#context, this.#toTerms(value), { options: rest }))!;
  }

  /**
   * Runs the callback once as the leader. Unlike `lead`, it never campaigns again. It throws the callback's error, or
   * `lock-lost` if the leadership is lost.
   */
  async run<T>(
    callback: (leadership: Leadership) => T | Promise<T>,
    options: CampaignOptions & GuardsOption & HoldTimeoutOption = {},
  ): Promise<T> {
    checkOptions(options, { ...CAMPAIGN_OPTIONS, guards: true, holdTimeout: true });
    checkCallback(callback);
    const result = await this.#untilDrain(options, ({ value, ...rest }) =>
      runWithLock(this.#context, this.#toTerms(value), { task: { callback }, options: rest }),
    );
    return result.value as T;
  }

  /**
   * Runs the callback while this process is the leader. If the leadership is lost, its signal aborts, and once the callback has
   * stopped, the process campaigns again. If the callback throws, `lead` logs the error, resigns, and campaigns again after a
   * backoff of at most one TTL.
   *
   * Resolves when the callback returns while still leading or after `resign`, when your `signal` aborts, or when the client
   * closes. It only rejects if the callback throws `NonRetryableError`, the `within` lock is lost, or the setup is wrong from
   * the start, such as an invalid argument, a wrong password, or a guard that belongs to another lock.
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
      // Programs often exit when this call returns, so wait for the graceful shutdown to finish.
      // With `within`, we can't, because the shutdown is itself waiting for the caller.
      const isDrained = drain.signal.aborted && signal.reason === drain.signal.reason;
      if (isDrained && !options.within) await drain.ended.promise;
    }
  }

  async #lead(callback: (leadership: Leadership) => unknown, options: LeadOptions): Promise<void> {
    const { signal, within } = options;
    const progress: Progress = { hasReachedBackend: false, hasLed: false };
    let failures = 0;
    for (;;) {
      const interruption = await this.#leadOnce(callback, options, progress);
      if (!interruption) return;
      const { cause, error, ledMs } = interruption;

      const isCancelledFromOutside = within?.held && within.signal.aborted;
      if (signal?.aborted || isCancelledFromOutside || this.#context.closing()) {
        if (cause === 'callback' || cause === 'loss') this.#logUnlessAbort(error, signal);
        return;
      }
      if (isNonRetryable(error) || isBadSetup(interruption, progress)) throw error;
      within?.ensureHeld();

      if (ledMs >= HEALTHY_TERM_MS) failures = 0;
      if (cause === 'loss') this.#logLoss(error);
      else await this.#backOff(interruption, ++failures, options);
    }
  }

  /**
   * Campaigns, runs the callback until it settles, and resigns. Returns `undefined` if there's
   * nothing left to do, because the callback finished or resigned.
   */
  async #leadOnce(
    callback: (leadership: Leadership) => unknown,
    { value, ...options }: LeadOptions,
    progress: Progress,
  ): Promise<Interruption | undefined> {
    const { clock } = this.#context;
    let interruption: Interruption | undefined;
    let step = 'campaign' as 'campaign' | 'guards' | 'callback';
    const onQueued = (): void => {
      progress.hasReachedBackend = true;
    };
    const toGrant: LockTerms<Leadership>['toGrant'] = (init) => {
      step = 'guards';
      progress.hasReachedBackend = true;
      return new Leadership(init);
    };
    const serve = async (leadership: Leadership): Promise<void> => {
      step = 'callback';
      progress.hasLed = true;
      const startMs = clock.now();
      const cancelWarning = this.#warnIfCallbackContinues(leadership);
      try {
        await callback(leadership);
        leadership.ensureHeld();
      } catch (error) {
        const hasResigned = leadership.lossReason === 'released';
        if (hasResigned && isStopError(error, leadership.signal)) return;
        const cause = leadership.held || hasResigned ? 'callback' : 'loss';
        interruption = { cause, error, ledMs: clock.now() - startMs };
        throw error;
      } finally {
        cancelWarning();
      }
    };
    try {
      const terms = { ...this.#toTerms(value), onQueued, toGrant };
      await runWithLock(this.#context, terms, {
        task: { callback: serve },
        options,
        limitsFencing: true,
      });
    } catch (error) {
      if (step === 'callback') return interruption;
      return { cause: HoldfastError.is(error, 'lock-lost') ? 'loss' : step, error, ledMs: 0 };
    }
    return undefined;
  }

  /** Reports a failure, and waits before the next campaign. Stops waiting early if `lead` has to stop. */
  async #backOff(
    { cause, error }: Interruption,
    failures: number,
    { signal, within }: LeadOptions,
  ): Promise<void> {
    const { clock, log, sessions } = this.#context;
    const ttlMs = parseTtl(this.#options.ttl ?? sessions.ttlMs);
    const backoffMs = Math.min(ttlMs, FIRST_BACKOFF_MS * 2 ** (failures - 1));
    const what = cause === 'callback' ? 'The leader callback' : 'The campaign';
    const text = `${what} for "${this.name}" failed, so this process will campaign again in ${backoffMs} ms: ${describeError(error)}`;
    log('error', text, { election: this.name, error });
    reportFailingLeader(this.#context, this.name, { error, failures, backoffMs });
    const wait = (limit: AbortSignal) => sleep(clock, backoffMs, limit);
    await withLimits(this.#context, { signal }, wait, { until: within?.signal }).catch(() => {});
  }

  #logLoss(error: unknown): void {
    const text = `Lost the leadership of "${this.name}": ${toText(error)}`;
    this.#context.log('warn', text, { error });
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

/**
 * Whether a step that has never worked failed in a way that waiting won't fix. Once a step has worked, even a rejected
 * login is probably maintenance, so `lead` keeps trying.
 */
function isBadSetup({ cause, error }: Interruption, progress: Progress): boolean {
  // We can't tell whether another library's error is transient.
  if (!HoldfastError.is(error) || isTransient(error)) return false;
  if (cause === 'campaign') return !progress.hasReachedBackend;
  // A standby first uses its guards long after it has started. They logged in when they were opened, so a rejected login is
  // something new. And a guard that rejects us in favor of another writer is working as it should.
  const hasGuardWorked = HoldfastError.is(error, 'unauthenticated', 'stale-token', 'conflict');
  return cause === 'guards' && !progress.hasLed && !hasGuardWorked;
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
