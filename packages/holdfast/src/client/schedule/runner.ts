/**
 * One schedule in this process: waits until its next tick is due, takes the lock with the name of the schedule, and
 * runs the work under it.
 *
 * Every process that has the schedule follows its state. The process that made the last step is the leader, and
 * triggers the next tick as soon as it is due. The others trigger it only after `STANDBY_MS`. The lock and the stored
 * state ensure that two attempts of a tick never run at the same time, whichever process triggers it.
 */
import { sleep } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { isInstance } from '../../base/thrown.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { ClientContext } from '../context.ts';
import type { Grant } from '../grant.ts';
import type { WaitOptions } from '../limits.ts';
import { withLimits } from '../limits.ts';
import { Lock } from '../recipes/lock.ts';
import { runWithGrant } from '../recipes/lockable.ts';
import type { Transaction } from '../recipes/transact.ts';
import { type Definition, storeExpression, wasClockSet } from './definition.ts';
import type { Expression } from './expression.ts';
import { AttemptRecorder, RETRY_MS } from './recorder.ts';
import type { StoredSchedule } from './records.ts';
import { ScheduleReporter } from './reporter.ts';
import { Requests } from './requests.ts';
import type { Rules } from './rules.ts';
import { type RunHooks, runNow } from './run-now.ts';
import { describeError, runWork, wasReleased } from './run-work.ts';
import { type Schedule, waitForStop } from './schedule.ts';
import {
  mayStart,
  type OpenTick,
  type Outcome,
  type ScheduleState,
  start,
  type TickReport,
} from './state.ts';
import { type Change, changeState, isRunning, storeRunning } from './store.ts';
import { type ScheduleWork, Tick, tickId, WorkTerminatedError } from './tick.ts';

/** The settings of a schedule, checked and with defaults. */
export interface ScheduleSettings extends Rules, Expression {
  readonly timeLimitMs: number | undefined;
}

interface RunnerOptions {
  readonly name: string;
  readonly settings: ScheduleSettings;
  readonly work: ScheduleWork;
  /** Limits how many schedules of the client start a tick at a time. */
  readonly starts: ConcurrencyLimit;
}

interface StoredStart extends Change {
  /** Nothing was stored, because an earlier attempt of the tick still runs under another lock. */
  readonly isRunningElsewhere?: boolean;
}

interface RunningAttempt {
  readonly grant: Grant;
  /** The version of the schedule's state when this attempt started. */
  readonly version: number;
  readonly stop: AbortController;
  readonly ended: Promise<void>;
}

/** How often `stop` looks whether the requested ticks have started. */
const REQUESTS_CHECK_MS = 100;
/** The other processes trigger a tick after this time if the leader does not. */
const STANDBY_MS = 1_000;
/**
 * The interval at which timers are set again. A tick more than two rounds away gets no timer yet, because the wall
 * clock may change before it is due.
 */
export const ROUND_MS = 30_000;

export class ScheduleRunner implements Schedule {
  readonly name: string;
  readonly #context: ClientContext;
  readonly #settings: ScheduleSettings;
  readonly #work: ScheduleWork;
  readonly #reporter: ScheduleReporter;
  readonly #recorder: AttemptRecorder;
  readonly #starts: ConcurrencyLimit;
  /**
   * The starts and ends of ticks change one record, so those of this process take turns. Otherwise a backlog of
   * overlapping ticks would conflict with each other until none is recorded in time.
   */
  readonly #turns = new ConcurrencyLimit(1);
  /** The attempts of this process, by tick. */
  readonly #attempts = new Map<number, RunningAttempt>();
  /** The ticks that any process runs. */
  readonly #runningAnywhere = new Set<number>();
  #state: ScheduleState | undefined;
  /** The last state, unless the schedule was removed. `isLost`: the engine has lost it with its history. */
  #remembered: { readonly state: ScheduleState; isLost: boolean } | undefined;
  readonly #requests = new Requests();
  /** `stop` was called. Requested ticks still start, until `#stopped` aborts. */
  #isStopping = false;
  #isStarting = false;
  /** The last start of a tick has failed for lack of space. */
  #isStoreFull = false;
  /** Set once this process has stored its expression. Another process may have replaced the expression since then. */
  #definition: Definition | undefined;
  /** The last call of `#onDue`. It never rejects. */
  #starting: Promise<void> | undefined;
  readonly #stopped = new AbortController();
  /** The last call of `define`. It never rejects. */
  #defining: Promise<boolean> | undefined;
  /** No further start before this time, on the monotonic clock. */
  #noStartBeforeMs = 0;
  /** When the next step is or became due, on the monotonic clock. The standby delay counts from here. */
  #dueSinceMs = Number.POSITIVE_INFINITY;
  /** The timer resolves this to wake `startWhenDue`. */
  #due = deferred<void>();
  #cancelTimer = (): void => {};

  constructor(context: ClientContext, { name, settings, work, starts }: RunnerOptions) {
    this.#starts = starts;
    this.name = name;
    this.#settings = settings;
    this.#work = work;
    this.#context = context;
    this.#reporter = new ScheduleReporter(name, context);
    this.#recorder = new AttemptRecorder({
      context,
      name,
      rules: settings,
      reporter: this.#reporter,
      turns: this.#turns,
      stopSignal: this.#stopped.signal,
      isStopped: () => this.isStopped,
      onChange: (change) => {
        this.#reporter.onChange(change);
        this.#applyOwn(change.state);
      },
    });
  }

  get isStopped(): boolean {
    return this.#stopped.signal.aborted || this.#context.closing() !== undefined;
  }

  /** Whether the schedule was stopped, and none of its attempts runs any more. */
  get hasEnded(): boolean {
    return this.isStopped && !this.#isStarting && this.#attempts.size === 0;
  }

  readonly stop = (options?: WaitOptions): Promise<void> =>
    waitForStop(this.#context, this.name, this.#stop(), options);

  async #stop(): Promise<void> {
    this.#isStopping = true;
    this.setTimer();
    if (!this.#requests.areStarted(this.#state)) await this.#waitForRequestedTicks();
    // Aborts a pending `define`, which could overwrite the expression of a schedule that replaces this one.
    this.#stopped.abort();
    this.setTimer();
    await this.#defining;
    await this.#starting;
    await Promise.all([...this.#attempts.values()].map(({ ended }) => ended));
  }

  /** Waits until the requested ticks have started. During an outage, or if the store is full, they are left to the next process. */
  async #waitForRequestedTicks(): Promise<void> {
    try {
      const { signal } = await withLimits(this.#context, { wait: 0 }, (limit) =>
        this.#context.sessions.forWrite(limit),
      );
      while (!this.#requests.areStarted(this.#state) && !this.#isStoreFull)
        await sleep(this.#context.clock, REQUESTS_CHECK_MS, signal);
    } catch (error) {
      this.#reporter.onError(error, 'does not wait for its ticks');
    }
  }

  async run(options?: WaitOptions): Promise<TickReport> {
    if (this.isStopped) throw new HoldfastError('closed', `the schedule ${this.name} was stopped`);
    const request = this.#requests.begin();
    const hooks: RunHooks = {
      prepare: (limits) => this.#store(limits),
      onAdded: (atMs, state) => {
        request.onAdded(atMs);
        this.#applyOwn(state);
      },
    };
    try {
      return await runNow(this.#context, this.name, options, hooks);
    } finally {
      request.end();
    }
  }

  #mayStart(tick: OpenTick): boolean {
    if (this.#state && !mayStart(this.#state, tick)) return false;
    return !this.#isStopping || this.#requests.includes(tick);
  }

  /**
   * Stores the expression of this process. A later call does not replace the expression of another process, except that
   * of `endedProcess`. Returns false if the expression could not be stored.
   */
  define(endedProcess?: string): Promise<boolean> {
    const onFailure = (error: unknown): boolean => {
      if (!this.isStopped) this.#reporter.onError(error, 'cannot store the schedule, trying again');
      return false;
    };
    const { signal } = this.#stopped;
    this.#defining = this.#store({ signal }, endedProcess).then(() => true, onFailure);
    return this.#defining;
  }

  get mustBeStored(): boolean {
    return !this.#definition && !this.isStopped;
  }

  async ensureStored(options: WaitOptions): Promise<void> {
    if (this.mustBeStored) await this.#store(options);
  }

  async #store(options: WaitOptions = {}, endedProcess?: string): Promise<void> {
    const lost = this.#remembered?.isLost ? this.#remembered.state : undefined;
    const stored = await storeExpression(
      this.#context,
      { ...this.#settings, name: this.name },
      { ...options, earlier: this.#definition, endedProcess, lost },
    );
    this.#definition = stored.definition;
    if (lost && this.#remembered) this.#remembered.isLost = false;
    // The watch reports only changes, so it would not deliver a state that was stored already.
    this.update(stored.state);
  }

  /** The schedule has to be defined again, because the clock was set. */
  get wasClockSet(): boolean {
    return wasClockSet(this.#definition, this.#state, this.#context.clock);
  }

  /** The process that stored the current expression, if it differs from the expression of this process. */
  get otherDefiner(): string | undefined {
    const { cron, timeZone } = this.#settings;
    const isSame = this.#state?.cron === cron && this.#state.timeZone === timeZone;
    return isSame ? undefined : this.#state?.definedBy;
  }

  /** This schedule as the engine stores it. */
  get stored(): StoredSchedule | undefined {
    const state = this.#state;
    if (!state) return undefined;
    return { name: this.name, state, runningMs: [...this.#runningAnywhere] };
  }

  /**
   * Applies a new state. Ignores an older version, because this process applies its own changes before the watch
   * reports them.
   */
  update(state: ScheduleState | undefined): void {
    if (state) {
      if (this.#state && state.version < this.#state.version) return;
      // The engine has gone back to a snapshot. That counts as a loss of the schedule.
      if (this.#remembered?.isLost && state.version < this.#remembered.state.version) return;
      if (state.decidedMs !== this.#state?.decidedMs) this.#reporter.onDecided(state);
      this.#remembered = { state, isLost: false };
    }
    this.#state = state;
    this.#cancelRemoved();
    this.setTimer();
  }

  /** Cancels the attempts of a removed schedule. If it is defined again already, its state lacks their ticks. */
  #cancelRemoved(): void {
    const state = this.#state;
    for (const [atMs, attempt] of this.#attempts) {
      // A state from before the start of the attempt says nothing about it.
      if (state && state.version < attempt.version) continue;
      if (state?.open.some((tick) => tick.atMs === atMs)) continue;
      if (attempt.grant.held) this.#cancel([attempt], 'the schedule was removed');
    }
  }

  /** The answer to a change of this process may arrive after the watch has reported the removal of the schedule. */
  #applyOwn(state: ScheduleState | undefined): void {
    const wasRemoved = this.#state === undefined;
    this.update(wasRemoved ? undefined : state);
  }

  setRunning(atMs: number, isRunning: boolean): void {
    if (isRunning) this.#runningAnywhere.add(atMs);
    else this.#runningAnywhere.delete(atMs);
    this.setTimer();
  }

  /** Forgets what is known, before the engine reports everything again. */
  reset(isLoss: boolean): void {
    if (isLoss && this.#remembered) this.#remembered.isLost = true;
    this.#runningAnywhere.clear();
    this.#state = undefined;
  }

  /** The engine has no state of this schedule. Only after a loss, `define` brings back its pause and its due ticks. */
  noteMissing(): void {
    if (!this.#remembered?.isLost) this.#remembered = undefined;
  }

  /** Sets the timer for the next thing to do. */
  setTimer(): void {
    this.#cancelTimer();
    if (this.#isStarting) return;
    const { clock } = this.#context;
    const inMs = Math.max(this.#dueMs() - clock.wall(), 0);
    // Keeps the earliest due time, so that changes of the state do not restart the standby delay again and again.
    this.#dueSinceMs = inMs > 0 ? clock.now() + inMs : Math.min(this.#dueSinceMs, clock.now());
    if (inMs > 2 * ROUND_MS) return;
    const isLeader = this.#state?.by === this.#context.identity.holder;
    const atMs = Math.max(this.#dueSinceMs + (isLeader ? 0 : STANDBY_MS), this.#noStartBeforeMs);
    this.#cancelTimer = clock.wakeAt(atMs, () => this.#due.resolve(), true);
  }

  /**
   * Starts ticks from this loop, and not from the timer. A timer has the async context of the call that has set it, so
   * attempts would see the user or the trace of a request that called `run`.
   */
  async startWhenDue(): Promise<never> {
    for (;;) {
      await this.#due.promise;
      this.#due = deferred<void>();
      this.#cancelTimer();
      this.#starting = this.#onDue();
    }
  }

  /** The wall time at which there is something to do, or infinity if there is nothing until the next change. */
  #dueMs(): number {
    if (!this.#state) return Number.POSITIVE_INFINITY;
    const { nextMs = Number.POSITIVE_INFINITY, open } = this.#state;
    const { overlap } = this.#settings;
    if (overlap !== 'allow' && (this.#runningAnywhere.size > 0 || this.#attempts.size > 0)) {
      // This applies even after `stop`, because no other process can cancel the attempt.
      const canCancel = overlap === 'cancel' && !this.#state.paused && this.#cancellable.length > 0;
      return canCancel ? nextMs : Number.POSITIVE_INFINITY;
    }
    if (this.isStopped) return Number.POSITIVE_INFINITY;
    const nextDueMs = this.#isStopping ? Number.POSITIVE_INFINITY : nextMs;
    const waiting = open.filter((tick) => !this.#isRunning(tick) && this.#mayStart(tick));
    return Math.min(nextDueMs, ...waiting.map(({ notBeforeMs = 0 }) => notBeforeMs));
  }

  get #cancellable(): RunningAttempt[] {
    const attempts = [...this.#attempts.values()];
    return attempts.filter(({ stop }) => !stop.signal.aborted);
  }

  #cancel(attempts: readonly RunningAttempt[], why: string): void {
    for (const { stop } of attempts) stop.abort(new HoldfastError('cancelled', why));
  }

  async #onDue(): Promise<void> {
    // The wall clock may differ a little from the clock of the timers, or may have been set.
    if (this.#dueMs() > this.#context.clock.wall()) {
      this.setTimer();
      return;
    }
    const { overlap } = this.#settings;
    if (overlap === 'cancel' && this.#attempts.size > 0) {
      this.#cancel(this.#cancellable, 'the next tick is due');
      return;
    }
    this.#isStarting = true;
    this.#isStoreFull = false;
    try {
      await this.#starts.run(() => this.#startIfDue(), this.#stopped.signal);
    } catch (error) {
      if (this.#stopped.signal.aborted) return;
      this.#isStoreFull = HoldfastError.is(error, 'no-space');
      this.#delayStarts();
      this.#reporter.onError(error, 'cannot start a tick, trying again');
    } finally {
      this.#isStarting = false;
      this.setTimer();
    }
  }

  /** Another process may have started the tick while this one waited for its turn. */
  async #startIfDue(): Promise<void> {
    if (this.isStopped || this.#dueMs() > this.#context.clock.wall()) return;
    if (!(await this.#start())) this.#delayStarts();
  }

  #delayStarts(ms = RETRY_MS): void {
    this.#noStartBeforeMs = this.#context.clock.now() + ms;
  }

  /** Returns false if another process runs the tick. */
  async #start(): Promise<boolean> {
    const context = this.#context;
    const { clock } = context;
    if (this.wasClockSet) await this.#store({ wait: 0 });
    const lock = this.#lockOf(this.#nextTickMs(clock.wall()));
    const grant = await new Lock(lock, context).tryAcquire();
    this.#reporter.onLockTry(lock, this.#state?.version ?? 0, grant !== undefined);
    if (!grant) return false;
    let started: OpenTick | undefined;
    try {
      const change = await this.#storeStart(grant, lock);
      this.#reporter.onChange(change);
      const lost = change.reports?.find(({ state }) => state === 'failed');
      if (lost) this.#reporter.log('error', `${tickId(this.name, lost.atMs)} failed: ${lost.why}`);
      started = change.started;
      if (started) void this.#run(grant, started, change.state!.version);
      this.#cancelRemoved();
      this.#applyOwn(change.state);
      return !change.isRunningElsewhere;
    } finally {
      if (!started) await grant.release();
    }
  }

  /** Decides the due ticks, and stores the start of one that belongs to this lock. */
  async #storeStart(grant: Grant, lock: string): Promise<StoredStart> {
    const { clock, identity } = this.#context;
    const isMine = (tick: OpenTick): boolean =>
      this.#lockOf(tick.atMs) === lock && this.#mayStart(tick);
    let chosen: OpenTick | undefined;
    const step = async (
      present: ScheduleState | undefined,
      tx: Transaction,
    ): Promise<StoredStart> => {
      if (!present) return {};
      const next = start(present, this.#settings, clock.wall(), isMine);
      if (next.started && (await isRunning(tx, this.name, next.started)))
        return { state: present, isRunningElsewhere: true };
      chosen = next.started;
      if (chosen) storeRunning(tx, this.name, chosen.atMs, grant);
      if (next.state === present) return next;
      return { ...next, state: { ...next.state, by: identity.holder, seenMs: clock.wall() } };
    };
    const options = { grant, historyMax: this.#settings.historyMax };
    const store = () => changeState(this.#context, this.name, step, options);
    try {
      return await this.#turns.run(store, grant.session.signal);
    } catch (error) {
      // The start may have been stored despite the error. Then every process would wait for the end of this attempt.
      if (chosen) void this.#recorder.handOver(grant, chosen.atMs);
      throw error;
    }
  }

  /** The tick that is probably started next. */
  #nextTickMs(wallMs: number): number {
    const { open = [], nextMs = 0 } = this.#state ?? {};
    const isReady = (tick: OpenTick): boolean =>
      (tick.notBeforeMs ?? 0) <= wallMs && !this.#isRunning(tick) && this.#mayStart(tick);
    return open.find(isReady)?.atMs ?? nextMs;
  }

  #isRunning({ atMs }: OpenTick): boolean {
    return this.#runningAnywhere.has(atMs) || this.#attempts.has(atMs);
  }

  /** Ticks that may overlap have different locks. */
  #lockOf(atMs: number): string {
    return this.#settings.overlap === 'allow' ? tickId(this.name, atMs) : this.name;
  }

  /** Runs an attempt, and releases its grant. Never rejects. */
  async #run(grant: Grant, tick: OpenTick, version: number): Promise<void> {
    const stop = new AbortController();
    const { promise: ended, resolve } = deferred<void>();
    this.#attempts.set(tick.atMs, { grant, version, stop, ended });
    // The record of the running tick ends with the session, which has no claim left after a forced release.
    const letSessionEnd = grant.session.keep();
    let hasBegun = false;
    const work = (): Promise<void> => {
      hasBegun = true;
      return this.#attempt(grant, tick, stop);
    };
    try {
      await runWithGrant(grant, work);
    } catch {
      // A failure after the work has begun means that the grant was lost, which `#attempt` has already reported.
      if (!hasBegun) await this.#recorder.handOver(grant, tick.atMs);
    } finally {
      this.#attempts.delete(tick.atMs);
      letSessionEnd();
      resolve();
      this.setTimer();
    }
  }

  async #attempt(grant: Grant, tick: OpenTick, stop: AbortController): Promise<void> {
    const { atMs } = tick;
    const { clock } = this.#context;
    const startedMs = clock.wall();
    const outcome = await this.#runWork(grant, tick, stop);
    // Work that saw its signal may have returned early.
    const isComplete = outcome.state === 'done' && !grant.signal.aborted;
    const endedMs = Math.max(clock.wall(), startedMs);
    const by = grant.holder;
    const attempt = { tick, startedMs, endedMs, by, token: grant.token };
    try {
      await this.#recorder.record(grant, attempt, outcome);
    } catch (error) {
      if (wasReleased(grant)) return await this.#leaveToOthers(grant, atMs);
      if (isComplete && (await this.#recorder.recordLate(grant, attempt, outcome))) return;
      this.#reporter.onRefused(tick, grant, error);
      await this.#recorder.handOver(grant, atMs, { isRefused: true });
    }
  }

  async #leaveToOthers(grant: Grant, atMs: number): Promise<void> {
    this.#reporter.log('info', `its work has left ${tickId(this.name, atMs)} to the next process`);
    await this.#recorder.handOver(grant, atMs);
    // The others start the tick after `STANDBY_MS`.
    this.#delayStarts(2 * STANDBY_MS);
  }

  async #runWork(grant: Grant, open: OpenTick, stop: AbortController): Promise<Outcome> {
    const { clock } = this.#context;
    const { timeLimitMs } = this.#settings;
    const unlink = grant.abortWith(stop.signal);
    const tick = new Tick(this.name, open, grant);
    try {
      return {
        state: 'done',
        result: await runWork(this.#work, tick, { clock, stop, timeLimitMs }),
      };
    } catch (error) {
      if (this.#isStopping && isInstance(error, WorkTerminatedError)) await grant.release();
      const state = HoldfastError.is(stop.signal.reason, 'cancelled') ? 'cancelled' : 'failed';
      const level = state === 'failed' ? 'error' : 'warn';
      // The log level ignores the error code, because the work's error may concern another lock or server.
      if (grant.held) this.#reporter.onError(error, `${tick.id} ${state}`, level);
      return { state, why: describeError(error) };
    } finally {
      unlink();
    }
  }
}
