/**
 * One transaction of an adapter: what stops it, and what a failure means in each phase.
 *
 * The work runs in `run`, not inside the adapter's callback, which only waits for it. So the transaction can end at once
 * when its grant is lost, while the call still outlasts its work.
 */
import { abortable, onAbort } from '../base/abort.ts';
import type { Clock } from '../base/clock.ts';
import { deferred } from '../base/deferred.ts';
import type { Grant } from '../client/grant.ts';
import type { LockGrant } from '../guard/grants/verified-grant.ts';
import { abortError, errorMessage, HoldfastError, type Outcome } from '../model/errors.ts';
import { type Key, RunningWork } from '../model/nesting.ts';
import type { DatabaseAdapter } from './adapter/contract.ts';
import type { PooledTransaction } from './pool-share.ts';

/** How long a commit or a rollback may take. The system reports a lost network only after many minutes. */
const ANSWER_MS_MAX = 60_000;
const KEEP_ALIVES_PER_IDLE_LIMIT = 4;

export interface TransactionPlan {
  readonly clock: Clock;
  readonly waitMs: number;
  readonly idleMs: number;
  /** Stops the transaction, and ends the wait for its commit. */
  readonly signal: AbortSignal;
  /** The transaction stops when this grant ends. The guard's own transactions have none. */
  readonly grants: readonly LockGrant[];
}

export class AdapterTransaction<Tx> implements PooledTransaction {
  /** Runs after the work. If it fails, the transaction is rolled back. */
  beforeCommit: (() => Promise<void>) | undefined;
  readonly #adapter: DatabaseAdapter<Tx>;
  readonly #plan: TransactionPlan;
  readonly #stopping = new AbortController();
  /** Settles the callback of the adapter: it resolves for a commit, and rejects for a rollback. */
  readonly #decision = deferred<void>();
  readonly #endListeners: (() => void)[] = [];
  readonly #running = new RunningWork();
  /** The grants of the calls that have joined. */
  readonly #joined: Grant[] = [];
  #workError: unknown;
  #usedAtMs = 0;
  #phase: 'opening' | 'working' | 'committing' | 'rolling back' = 'opening';
  #tx: Tx | undefined;
  #cancelTimer = (): void => {};

  constructor(adapter: DatabaseAdapter<Tx>, plan: TransactionPlan) {
    this.#adapter = adapter;
    this.#plan = plan;
  }

  get names(): readonly string[] {
    return this.#plan.grants.map(({ lockName }) => lockName);
  }

  get signal(): AbortSignal {
    return this.#plan.signal;
  }

  /** Aborts when the transaction is given up. */
  get stopSignal(): AbortSignal {
    return this.#stopping.signal;
  }

  /** What the user's work has thrown of its own accord. */
  get workError(): unknown {
    return this.#workError;
  }

  /** Exists while the work runs. */
  get tx(): Tx {
    return this.#tx as Tx;
  }

  onEnd(listener: () => void): void {
    this.#endListeners.push(listener);
  }

  /** Gives up the connection at once. */
  stop(error: unknown): void {
    this.#stopping.abort(error);
    this.#end();
  }

  stopWith(signal: AbortSignal | undefined): (() => void) | undefined {
    if (signal?.aborted) throw abortError(signal, 'rejected');
    return signal && onAbort(signal, () => this.stop(abortError(signal, this.#outcome)));
  }

  /** Keeps a further grant until the transaction ends, and stops if the grant ends first. */
  keep(grant: Grant): void {
    const release = () => void grant.release().catch(() => {});
    if (this.#isOpen) this.onEnd(release);
    else release();
    this.ensureUsable();
    this.#joined.push(grant);
    for (const key of grant.claim.keys) this.#running.add(key);
    grant.onEnd(() => this.#checkGrant());
  }

  /** Settles after the work has. */
  async run<T>(key: Key, work: () => Promise<T>): Promise<T> {
    const running = this.#running;
    this.onEnd(running.end);
    try {
      this.#watch();
      const opened = deferred<void>();
      const ended = abortable(this.#transact(opened.resolve), this.#stopping.signal);
      await Promise.race([opened.promise, ended]);
      let result: T;
      try {
        this.ensureUsable();
        result = await running.run([key], work);
        await this.beforeCommit?.();
        this.ensureUsable();
      } catch (error) {
        // Stopped work fails with a cancelled statement, and the caller needs the reason for the stop.
        const { aborted, reason } = this.#stopping.signal;
        const isOfJoinedCall =
          HoldfastError.is(reason, 'invalid-argument') && reason.cause === error;
        if (aborted) throw isOfJoinedCall ? error : reason;
        this.#finish('rolling back');
        await ended.catch(() => {});
        throw error;
      }
      this.#finish('committing');
      await ended;
      return result;
    } finally {
      this.#end();
    }
  }

  /** Runs work of the user. */
  work<T>(work: (tx: Tx) => T | PromiseLike<T>): Promise<T> {
    if (!this.#adapter.keepAlive && this.#hasReceivedGrant) this.#limitSilence();
    const run = async (): Promise<T> => {
      try {
        return await work(this.tx);
      } catch (error) {
        if (error !== this.#stopping.signal.reason) this.#workError = error;
        throw error;
      }
    };
    return this.#adapter.aroundWork?.(this.tx, run) ?? run();
  }

  /** Runs statements of the guard. Unlike those of the user, they are not awaited after a stop. */
  async prepare<T>(statements: (tx: Tx) => Promise<T>): Promise<T> {
    try {
      return await abortable(statements(this.tx), this.#stopping.signal);
    } catch (error) {
      throw adapterError(this.#adapter.name, error, 'rejected');
    }
  }

  readonly ensureUsable = (): void => {
    this.#usedAtMs = this.#plan.clock.now();
    this.#checkGrant();
    this.#stopping.signal.throwIfAborted();
    if (this.#isOpen) return;
    throw new HoldfastError(
      'closed',
      'the transaction has ended: await each statement within the work',
    );
  };

  get #isOpen(): boolean {
    return (
      !this.#stopping.signal.aborted && (this.#phase === 'opening' || this.#phase === 'working')
    );
  }

  get #hasReceivedGrant(): boolean {
    return this.#plan.grants.length > 0 && !this.#plan.grants[0]!.ensureHeld;
  }

  get #outcome(): Outcome {
    return this.#phase === 'committing' ? 'unknown' : 'rejected';
  }

  #watch(): void {
    const { signal, grants } = this.#plan;
    this.onEnd(this.stopWith(signal)!);
    this.ensureUsable();
    const unlink = grants[0]?.onEnd?.(() => this.#checkGrant());
    if (unlink) this.onEnd(unlink);
  }

  /** The end of a grant does not stop a commit that is on its way: the database decides about that. */
  #checkGrant(): void {
    try {
      if (!this.#isOpen) return;
      this.#plan.grants[0]?.ensureHeld?.();
      for (const grant of this.#joined) grant.ensureHeld();
    } catch (error) {
      this.stop(error);
    }
  }

  async #transact(onOpen: () => void): Promise<void> {
    const { name } = this.#adapter;
    const { waitMs, idleMs } = this.#plan;
    const { signal } = this.#stopping;
    const body = async (tx: Tx): Promise<void> => {
      signal.throwIfAborted();
      if (this.#phase !== 'opening') throw this.#misuse();
      this.#phase = 'working';
      this.#tx = tx;
      this.#keepAlive();
      onOpen();
      await abortable(this.#decision.promise, signal);
    };
    try {
      await this.#adapter.transaction(body, {
        ensureOpen: this.ensureUsable,
        signal,
        waitMs,
        idleMs,
      });
      if (this.#isOpen) throw this.#misuse();
    } catch (cause) {
      const error = adapterError(name, cause, this.#outcome);
      if (this.#phase === 'working') this.stop(error);
      throw error;
    }
  }

  #misuse(): HoldfastError {
    const text = `${this.#adapter.name}: \`transaction\` must call its body once, and await it`;
    return new HoldfastError('unsupported', text, { outcome: 'unknown' });
  }

  #finish(phase: 'committing' | 'rolling back'): void {
    this.#phase = phase;
    this.#setTimer(ANSWER_MS_MAX, () =>
      this.stop(adapterError(this.#adapter.name, 'no answer came in time', this.#outcome)),
    );
    if (phase === 'committing') this.#decision.resolve();
    else this.#decision.reject(new HoldfastError('cancelled', 'the work has failed'));
  }

  /**
   * A paused process sends nothing, so the database can tell it from slow work. The end of a received grant cannot be
   * observed, so only the idle limit keeps its hung work from blocking all later holders.
   */
  #keepAlive(): void {
    if (!this.#adapter.keepAlive || this.#hasReceivedGrant || !this.#isOpen) return;
    const send = async () => {
      this.ensureUsable();
      await this.#adapter.keepAlive?.(this.tx);
    };
    // If the connection is lost, the next statement or the commit reports that.
    const repeat = () => this.#keepAlive();
    this.#setTimer(
      this.#plan.idleMs / KEEP_ALIVES_PER_IDLE_LIMIT,
      () => void send().then(repeat, repeat),
    );
  }

  /** Stands in for the idle limit of a database that has none. */
  #limitSilence(): void {
    const { clock, idleMs } = this.#plan;
    const check = (): void => {
      const leftMs = this.#usedAtMs + idleMs - clock.now();
      const text = `the work under a received grant has begun no statement for ${idleMs} ms, and was rolled back: await slow things before enter, or raise idleTimeout`;
      if (leftMs > 0) this.#setTimer(leftMs, check);
      else this.stop(new HoldfastError('deadline-exceeded', text));
    };
    if (this.#isOpen) this.#setTimer(idleMs, check);
  }

  #setTimer(ms: number, wake: () => void): void {
    const { clock } = this.#plan;
    this.#cancelTimer();
    this.#cancelTimer = clock.wakeAt(clock.now() + ms, wake);
  }

  #end(): void {
    this.#cancelTimer();
    for (const listener of this.#endListeners.splice(0)) listener();
  }
}

/** An adapter that throws a `HoldfastError` knows the code and the outcome better. */
export function adapterError(name: string, cause: unknown, outcome: Outcome): HoldfastError {
  if (HoldfastError.is(cause)) return cause;
  const problem =
    outcome === 'unknown'
      ? 'the commit was not confirmed, and may have succeeded'
      : 'the transaction has failed';
  return new HoldfastError('unavailable', `${name}: ${problem}: ${errorMessage(cause)}`, {
    cause,
    outcome,
  });
}
