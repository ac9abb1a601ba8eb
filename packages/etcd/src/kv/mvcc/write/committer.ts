/**
 * Implements group commit. Requests are queued, and each round evaluates all the waiting requests.
 * While the store makes one round durable, the next round is evaluated against the resulting state.
 *
 * Every round follows the same order: evaluate, persist, publish to watches, and respond.
 * Rejections wait for the commit too, because they may depend on a change that isn't durable yet.
 * If a round fails, its requests have an unknown outcome, and the committer stops and rejects all
 * other requests.
 */

import { type Clock, HoldfastError } from 'holdfast';
import { abortError, withOutcome } from 'holdfast/backend';
import {
  type Link,
  LinkedList,
  onAbort,
  type Store,
  storeStoppedError,
  type Table,
} from 'holdfast/internal';
import type { CallOptions } from '../../contract.ts';
import type { Revision } from '../../model/transaction.ts';
import { encodeState, type RevisionChanges, STATE_KEY, type State } from '../layout.ts';
import { ChangeLimit } from './change-limit.ts';
import { type LeaseRegister, Writer } from './writer.ts';

/** The longest time that rounds may run without yielding to the event loop. */
const TURN_MS = 4;
/** The most requests of one round. */
const ROUND_REQUESTS_MAX = 4_096;
/** The clock is read only once per this many single puts, because reading it is a noticeable part of their cost. */
const PUTS_PER_CLOCK_READ = 8;

interface Pending {
  readonly authorize: CallOptions['authorize'];
  readonly work: (writer: Writer) => unknown;
  readonly isSinglePut: boolean;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: HoldfastError) => void;
  isStarted: boolean;
  /** The answer, which is sent when the commit is durable: a value, or an `error`. */
  value: unknown;
  error: HoldfastError | undefined;
}

interface Round {
  readonly state: State;
  readonly revisions: readonly RevisionChanges[];
  readonly afterCommit: Writer['afterCommit'];
}

export interface CommitterOptions {
  readonly store: Store;
  readonly state: State;
  /** A lower revision of the store is raised to this one in the first round. */
  readonly revisionMin?: Revision;
  readonly leases: LeaseRegister;
  readonly requestBytesMax?: number;
  readonly clock: Pick<Clock, 'now'>;
  /** Resolves after the event loop has run. */
  readonly yieldToEventLoop: () => Promise<void>;
  /** Called at the start of each round, before its requests are evaluated. */
  readonly onRoundStart?: (writer: Writer) => void;
  /** Called when a round is durable, before its requests are answered. */
  readonly publish: (state: State, revisions: readonly RevisionChanges[]) => void;
  /** Called once, when a round has failed. */
  readonly onFailure: (error: HoldfastError) => void;
}

export class Committer {
  /** Called after each commit with the milliseconds from its evaluation until it was durable. */
  onCommit: ((ms: number) => void) | undefined;
  readonly #options: CommitterOptions;
  readonly #limit: ChangeLimit;
  /** The state after the last evaluated round, which may not be durable yet. */
  #state: State;
  /** Not a `Set`, whose iterator would walk over the deleted entries again in each round. */
  readonly #queue = new LinkedList<Pending>();
  /** A scheduled round that has not taken its requests yet. */
  #scheduledRound: Promise<void> | undefined;
  #latestRound: Promise<void> = Promise.resolve();
  /** The deadline for yielding to the event loop. Set by the first round after each yield. */
  #turnEndMs: number | undefined;
  #refusal: HoldfastError | undefined;
  #failed = false;

  constructor(options: CommitterOptions) {
    this.#options = options;
    this.#limit = new ChangeLimit(options);
    this.#state = options.state;
  }

  /**
   * Runs `work` in the next round. Resolves with its result when the round is durable. If `work` returns a promise, the
   * answer also waits for that promise. If `work` throws a HoldfastError, it must not have changed keys or
   * leases. It may have compacted past revisions or set an alarm.
   */
  submit<T>(
    work: (writer: Writer) => T | Promise<T>,
    { signal, authorize }: CallOptions = {},
    isSinglePut = false,
  ): Promise<T> {
    if (this.#refusal) return Promise.reject(this.#refusal);
    if (signal?.aborted) return Promise.reject(abortError(signal, 'rejected'));
    // Avoids the helper `deferred()`, to save one allocation per request.
    let pending!: Pending;
    const answer = new Promise<T>((yes, reject) => {
      const resolve = yes as (value: unknown) => void;
      pending = {
        authorize,
        work,
        isSinglePut,
        resolve,
        reject,
        isStarted: false,
        value: undefined,
        error: undefined,
      };
    });
    const link = this.#queue.add(pending);
    this.#scheduleRound();
    return signal ? this.#cancellable(link, answer, signal) : answer;
  }

  /** Call after `stopAccepting`. Resolves when all requests have been answered; never rejects. */
  async settled(): Promise<void> {
    while (this.#scheduledRound) await this.#scheduledRound;
    await this.#latestRound;
  }

  /** Refuses new requests. Queued requests still run. */
  stopAccepting(error: HoldfastError): void {
    this.#refusal ??= error;
  }

  async #cancellable<T>(link: Link<Pending>, answer: Promise<T>, signal: AbortSignal): Promise<T> {
    const pending = link.value;
    const forget = onAbort(signal, () => {
      this.#queue.delete(link);
      pending.reject(abortError(signal, pending.isStarted ? 'unknown' : 'rejected'));
    });
    return await answer.finally(forget);
  }

  #scheduleRound(): void {
    this.#scheduledRound ??= this.#latestRound = this.#round();
  }

  async #round(): Promise<void> {
    // Lets the caller's synchronous code finish, so that its requests are committed together.
    await Promise.resolve();
    if (this.#isTurnOver) await this.#options.yieldToEventLoop();
    const taken: Pending[] = [];
    const { onCommit } = this;
    const sinceMs = onCommit ? this.#options.clock.now() : 0;
    try {
      const round = await this.#options.store.commit((table) => this.#evaluate(table, taken));
      this.#finish(round, taken);
      onCommit?.(this.#options.clock.now() - sinceMs);
    } catch (error) {
      this.#fail(error, taken);
    }
  }

  get #isTurnOver(): boolean {
    return this.#turnEndMs !== undefined && this.#options.clock.now() > this.#turnEndMs;
  }

  #beginTurn(): void {
    const { clock, yieldToEventLoop } = this.#options;
    this.#turnEndMs = clock.now() + TURN_MS;
    void yieldToEventLoop().then(() => {
      this.#turnEndMs = undefined;
    });
  }

  /** Takes requests from the queue and evaluates them. They are in `taken` even if this throws. */
  #evaluate(table: Table, taken: Pending[]): Round {
    this.#scheduledRound = undefined;
    if (this.#turnEndMs === undefined) this.#beginTurn();
    const { leases, revisionMin = 0 } = this.#options;
    const { revision } = this.#state;
    const isBehind = revision < revisionMin;
    const state = isBehind ? { ...this.#state, revision: revisionMin } : this.#state;
    const writer = new Writer(table, state, leases, this.#limit);
    this.#options.onRoundStart?.(writer);
    for (let link = this.#queue.first; link && this.#hasRoom(taken); link = this.#queue.first) {
      this.#queue.delete(link);
      runRequest(link.value, writer, taken);
    }
    if (this.#queue.first) this.#scheduleRound();
    if (writer.state !== this.#state) table.put(STATE_KEY, encodeState(writer.state));
    this.#state = writer.state;
    const { revisions, afterCommit } = writer;
    return { state: writer.state, revisions, afterCommit };
  }

  #hasRoom(taken: readonly Pending[]): boolean {
    const { length } = taken;
    if (length === 0) return true;
    if (length >= ROUND_REQUESTS_MAX || this.#options.store.isBatchFull) return false;
    const skipsClock = taken[length - 1]!.isSinglePut && length % PUTS_PER_CLOCK_READ !== 0;
    return skipsClock || !this.#isTurnOver;
  }

  #finish({ state, revisions, afterCommit }: Round, taken: readonly Pending[]): void {
    for (const run of afterCommit) run();
    this.#options.publish(state, revisions);
    for (const { resolve, reject, error, value } of taken) {
      if (error) reject(error);
      else resolve(value);
    }
  }

  #fail(cause: unknown, taken: readonly Pending[]): void {
    const failure = storeStoppedError(cause);
    const refusal = withOutcome(failure, 'rejected');
    const lost = withOutcome(failure, 'unknown');
    const isFirst = !this.#failed;
    this.#failed = true;
    this.#scheduledRound = undefined;
    this.#refusal = refusal;
    for (const pending of taken) pending.reject(lost);
    this.#queue.drain((pending) => pending.reject(refusal));
    if (isFirst) this.#options.onFailure(refusal);
  }
}

/**
 * Stores the result or the error of a request as its answer. Two errors of `work` stop the store instead: `corrupt`, and
 * any error that is not a HoldfastError.
 */
function runRequest(pending: Pending, writer: Writer, taken: Pending[]): void {
  taken.push(pending);
  pending.isStarted = true;
  try {
    pending.authorize?.(writer);
  } catch (error) {
    pending.error = HoldfastError.from(error, 'rejected');
    return;
  }
  try {
    pending.value = pending.work(writer);
  } catch (error) {
    if (!HoldfastError.is(error) || error.code === 'corrupt') throw error;
    pending.error = error;
  }
}
