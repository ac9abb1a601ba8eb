/**
 * `locks.schedule`: a lock, plus a record of the last run.
 *
 * Every replica sleeps until a run is due, and then tries the lock. The winner records the run as `running`, calls the
 * callback, and records the result. The others wait for the lock to be free, and read the record again. If it still says
 * `running`, the run was interrupted, and one of them takes it over.
 *
 * During a deploy that changes the expression, each replica runs on its own expression. It also wakes up when the other
 * expression is due, in case it has to take over that run.
 */

import { isTransient } from '../../backend/contract.ts';
import { abortable, type LinkedAbort, linkAbort, onAbort } from '../../base/abort.ts';
import { inBackground, sleep } from '../../base/clock.ts';
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import type { Token } from '../../model/token.ts';
import type { ClientContext } from '../context.ts';
import type { Grant } from '../grant.ts';
import { type WaitOptions, withLimits } from '../limits.ts';
import type { LogLevel } from '../log.ts';
import { createLock } from '../primitives/lock.ts';
import type { Lockable } from '../primitives/lockable.ts';
import { type Transaction, transact } from '../primitives/transact.ts';
import { describeError } from '../report/describe-error.ts';
import type { ScheduledRunEnd } from '../report/instrumentation.ts';
import { checkExpression } from './check.ts';
import {
  type Expression,
  LATE_MS_MAX,
  newestMoments,
  nextMoment,
  type Recurrence,
} from './expression.ts';
import { parseRecord, runId, type ScheduleRecord, type StoredRun, scheduleKey } from './record.ts';
import { ScheduledRun } from './scheduled-run.ts';

export interface ScheduleOptions {
  /** The time zone of the cron expression, such as `Europe/Berlin`. @default 'UTC' */
  readonly timeZone?: string | undefined;
  /**
   * Fails a run that takes longer than this, and aborts its signal. The callback then keeps the
   * lock for up to 10 seconds while it stops.
   */
  readonly timeout?: Duration | undefined;
  /** Marks an interrupted run as failed, instead of letting another replica take it over. @default false */
  readonly atMostOnce?: boolean | undefined;
}

/** The most recent run of a schedule, on any replica. */
export interface LastRun {
  readonly id: string;
  readonly scheduledAt: Date;
  /** An interrupted run stays `running` until a replica takes it over. */
  readonly state: 'running' | 'completed' | 'failed';
  /** The latest attempt's number. `token`, `holder`, and `startedAt` describe that attempt. */
  readonly attempt: number;
  readonly token: Token;
  readonly holder: string;
  readonly startedAt: Date;
  readonly endedAt: Date | undefined;
  /** Why the run failed. */
  readonly error: string | undefined;
}

interface Definition {
  readonly name: string;
  readonly when: Recurrence;
  readonly callback: (run: ScheduledRun) => unknown;
  readonly options: ScheduleOptions;
}

interface Result {
  readonly state: 'completed' | 'failed';
  readonly error?: string;
  /** What the callback threw, for the log. */
  readonly cause?: unknown;
}

/** How long a callback gets to stop after its signal aborts. After that, only guards keep it from doing damage. */
export const STOP_MS = 10_000;
/** A run fails after this many interruptions, because the run itself may be what's crashing the replicas. */
const ATTEMPTS_MAX = 10;
const RETRY_MS = 1_000;
/** If the lock is busy this many times in a row without a run in progress, something else must be using its name. */
const BLOCKED_ATTEMPTS = 10;
/** Timers are monotonic, so a long sleep has to check whether the wall clock was set. */
const CLOCK_CHECK_MS = 30_000;

/** A schedule that runs on this replica until you stop it or close the client. */
export class Schedule {
  readonly name: string;
  /** @internal */
  readonly ended: Promise<void>;
  readonly #context: ClientContext;
  readonly #lock: Lockable<Grant>;
  readonly #expression: Expression;
  readonly #callback: Definition['callback'];
  readonly #timeoutMs: number | undefined;
  readonly #atMostOnce: boolean;
  readonly #createdMs: number;
  readonly #stopping: LinkedAbort;
  /** This replica knows that no run up to this time is still due, even if the backend loses the record. */
  #handledMs = 0;
  /** Whether this replica has stored its cron expression. If the record has a different one later, a newer replica wrote it. */
  #isRegistered = false;
  #blockedAttempts = 0;
  #lastProblem: string | undefined;

  /** @internal */
  constructor(context: ClientContext, { name, when, callback, options }: Definition) {
    const { clock, closed, drain, log, requests } = context;
    if (typeof callback !== 'function')
      throw invalidArgument(
        'The callback must be a function. Call schedule(name, when, callback, options).',
      );
    this.name = name;
    this.#context = context;
    this.#lock = createLock(context, name);
    this.#timeoutMs = checkScheduleOptions(options).timeoutMs;
    this.#createdMs = clock.wall();
    this.#expression = checkExpression(
      { name, when, timeZone: options.timeZone },
      this.#createdMs,
      log,
    );
    this.#callback = callback;
    this.#atMostOnce = options.atMostOnce ?? false;
    this.#stopping = linkAbort(closed, drain.signal);
    // The backend's sockets are unreferenced, so the process would otherwise exit while the loop waits for a response.
    refProcess();
    this.ended = requests
      .inClientContext(() => this.#loop())
      .finally(() => {
        unrefProcess();
        this.#stopping.unlink();
      });
    context.instrumentation?.notify((observer) => observer.onSchedule?.({ schedule: name }));
  }

  /** Returns the most recent run on any replica, or `undefined` if there hasn't been one. */
  readonly lastRun = async (options: WaitOptions = {}): Promise<LastRun | undefined> => {
    const run = (await withLimits(this.#context, options, (signal) => this.#read(signal)))?.lastRun;
    if (!run) return undefined;
    const { scheduledAtMs, state, attempt, token, holder, startedAtMs, endedAtMs, error } = run;
    return {
      ...{ id: runId(this.name, scheduledAtMs), state, attempt, token, holder, error },
      scheduledAt: new Date(scheduledAtMs),
      startedAt: new Date(startedAtMs),
      endedAt: endedAtMs === undefined ? undefined : new Date(endedAtMs),
    };
  };

  /** Stops the schedule on this replica, and waits for its current run to finish. Don't await this inside the callback. */
  readonly stop = async (): Promise<void> => {
    this.#stopping.controller.abort();
    await abortable(this.ended, this.#context.closed).catch(() => {});
  };

  /** @internal */
  get isStopped(): boolean {
    return this.#stopping.signal.aborted || this.#context.closing() !== undefined;
  }

  async #loop(): Promise<void> {
    while (!this.isStopped) {
      try {
        await this.#step();
        this.#lastProblem = undefined;
      } catch (error) {
        if (this.isStopped) return;
        if (!HoldfastError.is(error, 'lock-lost')) this.#reportRetry("can't start a run", error);
        await sleep(this.#context.clock, RETRY_MS, this.#stopping.signal).catch(() => {});
      }
    }
  }

  async #step(): Promise<void> {
    const { clock, namespace, reader } = this.#context;
    const { signal } = this.#stopping;
    const stored = await this.#read(signal);
    const record =
      stored && this.#adopt(stored) === stored
        ? stored
        : await this.#update((own) => own, { signal });
    this.#isRegistered = true;
    const isRunning = record.lastRun?.state === 'running';
    const nowMs = clock.wall();
    if (!isRunning && (record.nextMs ?? Infinity) > nowMs) return await this.#sleep(record, nowMs);

    const { ran } = await this.#lock.tryRun((grant) => this.#runIfDue(grant));
    this.#blockedAttempts = ran || isRunning ? 0 : this.#blockedAttempts + 1;
    if (ran) return;
    if (this.#blockedAttempts === BLOCKED_ATTEMPTS)
      this.#log(
        'error',
        "can't start a run, because another lock or election is using its name. Rename one of them.",
      );
    // Most runs finish during this sleep, which saves us from watching the lock.
    await sleep(clock, RETRY_MS, signal);
    if (!isRunning) return;
    for await (const holders of reader.followHolders(namespace + this.name, signal))
      if (holders.length === 0) return;
  }

  /** Sleeps until any replica's expression matches again, without contacting the backend. */
  async #sleep(
    { nextMs = 0, otherNextMs = -Infinity }: ScheduleRecord,
    fromMs: number,
  ): Promise<void> {
    const { clock } = this.#context;
    this.#handledMs = fromMs;
    if (nextMs > (this.#nextAfter(fromMs + LATE_MS_MAX) ?? Infinity))
      this.#log(
        'error',
        `won't run until ${new Date(nextMs).toISOString()}, because a replica's clock was ahead or this replica's clock is behind. Fix the clock, then run: holdfast cron rm ${this.name}`,
      );
    // If replicas with another expression have a run due, check on it right after, and again in case it starts
    // late.
    const checksMs = [otherNextMs + RETRY_MS, otherNextMs + LATE_MS_MAX].filter(
      (ms) => ms > fromMs,
    );
    const untilMs = Math.min(this.#nextAfter(fromMs) ?? Infinity, ...checksMs);
    for (let nowMs = fromMs; nowMs >= fromMs && nowMs < untilMs; nowMs = clock.wall())
      await sleep(clock, Math.min(untilMs - nowMs, CLOCK_CHECK_MS), this.#stopping.signal);
  }

  /** Runs under the lock. Another replica may have finished the run since this one last looked. */
  async #runIfDue(grant: Grant): Promise<void> {
    if (this.isStopped) return;
    let before: StoredRun | undefined;
    const { lastRun } = await this.#update(
      (record) => {
        before = record.lastRun;
        return this.#start(record, grant);
      },
      { grant, signal: grant.signal },
    );
    if (!lastRun || lastRun === before) return;
    if (lastRun.state === 'failed') return this.#reportEnd(lastRun, 'failed', lastRun.error);

    const { attempt, startedAtMs, scheduledAtMs } = lastRun;
    this.#handledMs = scheduledAtMs;
    const event = { schedule: this.name, attempt, lateMs: startedAtMs - scheduledAtMs };
    this.#context.instrumentation?.notify((observer) => observer.onScheduledRunStart?.(event));
    if (attempt === 1 && scheduledAtMs < this.#createdMs)
      this.#log(
        'info',
        `catching up on ${runId(this.name, scheduledAtMs)}, which was due before this replica started`,
      );
    const result = await this.#call(new ScheduledRun(lastRun, grant));
    if (result && (await this.#finish(lastRun, result))) return;
    // Adding advice logs this as an error, because a callback that blocks the event loop does so on every attempt.
    const advice =
      grant.lossReason === 'suspended'
        ? 'The lease expired. If the callback blocks the event loop, raise `ttl` or use a worker thread.'
        : undefined;
    this.#reportEnd(lastRun, 'interrupted', advice);
  }

  /** Takes over an interrupted run, or gives up on it, or starts the newest run that's due. */
  #start(record: ScheduleRecord, { token, holder }: Grant): ScheduleRecord {
    const { lastRun, nextMs = Infinity } = record;
    const nowMs = this.#context.clock.wall();
    const running = {
      state: 'running',
      token,
      holder,
      atMostOnce: this.#atMostOnce,
      startedAtMs: nowMs,
    } as const;
    if (lastRun?.state === 'running') {
      const { attempt, atMostOnce } = lastRun;
      if (!atMostOnce && attempt < ATTEMPTS_MAX)
        return { ...record, lastRun: { ...lastRun, ...running, attempt: attempt + 1 } };
      const error = atMostOnce
        ? 'The run was interrupted, and atMostOnce rules out another attempt.'
        : `The run was interrupted ${attempt} times. Check whether it crashes the process or blocks the event loop.`;
      return { ...record, lastRun: { ...lastRun, state: 'failed', endedAtMs: nowMs, error } };
    }
    if (nextMs > nowMs) return record;
    const hasMissed = (this.#nextAfter(nextMs) ?? Infinity) <= nowMs;
    const scheduledAtMs = Math.max(
      nextMs,
      ...(hasMissed ? newestMoments(this.#expression, nowMs, 1) : []),
    );
    return {
      ...record,
      nextMs: this.#nextAfter(scheduledAtMs),
      lastRun: { ...running, scheduledAtMs, attempt: 1 },
    };
  }

  /** Returns `undefined` if losing the lock interrupted the callback. */
  async #call(run: ScheduledRun): Promise<Result | undefined> {
    const clock = inBackground(this.#context.clock);
    const { grant, signal } = run;
    const [timeout, settled] = [new AbortController(), new AbortController()];
    const timeOut = () =>
      timeout.abort(
        new HoldfastError('deadline-exceeded', `${run.id} timed out after ${this.#timeoutMs} ms`),
      );
    grant.abortWith(timeout.signal);
    if (this.#timeoutMs) sleep(clock, this.#timeoutMs, settled.signal).then(timeOut, () => {});
    const abandoned = new Promise<void>((resolve) => onAbort(signal, resolve))
      .then(() => sleep(clock, STOP_MS, settled.signal))
      .catch(() => {});
    try {
      grant.ensureHeld();
      await Promise.race([this.#callback(run), abandoned.then(() => signal.throwIfAborted())]);
      timeout.signal.throwIfAborted();
      // If the lock was lost, the callback may have returned early, so the run isn't complete.
      return signal.aborted && !grant.held ? undefined : { state: 'completed' };
    } catch (error) {
      if (!grant.held && !timeout.signal.aborted) return undefined;
      return {
        state: 'failed',
        error: describeError(timeout.signal.reason ?? error),
        cause: error,
      };
    } finally {
      settled.abort();
    }
  }

  /**
   * Records the result, and returns false if that's no longer possible. This doesn't need the lock, so a result survives an
   * outage as long as no other replica has taken the run over.
   */
  async #finish(run: StoredRun, { cause, ...result }: Result): Promise<boolean> {
    const { clock, sessions } = this.#context;
    const endedAtMs = Math.max(clock.wall(), run.startedAtMs);
    const isThisAttempt = ({ lastRun }: ScheduleRecord) =>
      lastRun?.token === run.token && lastRun.startedAtMs === run.startedAtMs;
    const finish = (record: ScheduleRecord): ScheduleRecord => {
      if (!isThisAttempt(record)) return record;
      // Skip the runs that came due during this attempt, but keep one that was already due when the attempt started.
      const { nextMs = Infinity } = record;
      const isOverlapped = nextMs > run.startedAtMs && nextMs <= endedAtMs;
      return {
        ...record,
        ...(isOverlapped && { nextMs: this.#nextAfter(endedAtMs) }),
        ...(result.state === 'completed' && { lastCompletedMs: endedAtMs }),
        lastRun: { ...run, ...result, endedAtMs },
      };
    };
    for (;;) {
      try {
        if (!isThisAttempt(await this.#update(finish, { waitTimeout: sessions.ttlMs })))
          return false;
        this.#reportEnd(run, result.state, result.error, cause);
        return true;
      } catch (error) {
        if (this.isStopped) return false;
        this.#reportRetry("can't record the result of a run", error);
        await sleep(clock, RETRY_MS, this.#stopping.signal).catch(() => {});
      }
    }
  }

  async #read(signal: AbortSignal): Promise<ScheduleRecord | undefined> {
    const { namespace, reader } = this.#context;
    const stored = await reader.record(scheduleKey(namespace, this.name), signal);
    return stored && parseRecord(stored);
  }

  /** Changes the record atomically. With a grant, the change only commits while the lock is held. */
  #update(
    change: (record: ScheduleRecord) => ScheduleRecord,
    { grant, ...limits }: WaitOptions & { readonly grant?: Grant },
  ): Promise<ScheduleRecord> {
    const key = scheduleKey('', this.name);
    const update = async (tx: Transaction) => {
      if (grant) tx.require(grant);
      const stored = await tx.get(key);
      const before = stored && parseRecord(stored);
      const record = change(this.#adopt(before));
      const value = JSON.stringify(before ? this.#keepNewerExpression(before, record) : record);
      if (value !== stored?.value) tx.put(key, value);
      return record;
    };
    return transact(this.#context, update, limits);
  }

  /**
   * Returns the record as this replica sees it, with its own expression and the runs that it knows
   * were handled. A new expression doesn't catch up on past runs.
   */
  #adopt(stored: ScheduleRecord | undefined): ScheduleRecord {
    const nowMs = this.#context.clock.wall();
    const { scheduledAtMs = 0, endedAtMs = scheduledAtMs } = stored?.lastRun ?? {};
    // Never remember a time in the future, or a clock that was ahead would stall this replica until it restarts.
    this.#handledMs = Math.min(Math.max(this.#handledMs, scheduledAtMs), nowMs);
    if (stored && this.#isOwn(stored)) {
      const isRolledBack = (stored.nextMs ?? Infinity) <= this.#handledMs;
      return isRolledBack ? { ...stored, nextMs: this.#nextAfter(this.#handledMs) } : stored;
    }
    const fromMs = Math.max(
      this.#handledMs,
      Math.min(this.#createdMs, nowMs),
      scheduledAtMs,
      endedAtMs,
    );
    return {
      ...stored,
      ...this.#expression,
      nextMs: this.#nextAfter(fromMs),
      otherNextMs: stored?.nextMs,
    };
  }

  /**
   * Keeps an old replica from writing its expression over a newer one, which would lose the newer
   * expression's next run. If that run is overdue and a later run has replaced it, the newer
   * replicas must be gone, so this replica's expression is stored after all.
   */
  #keepNewerExpression(stored: ScheduleRecord, own: ScheduleRecord): ScheduleRecord {
    const { cron, timeZone, nextMs } = stored;
    const isAbandoned = (own.lastRun?.scheduledAtMs ?? 0) > (nextMs ?? 0) + LATE_MS_MAX;
    if (!this.#isRegistered || this.#isOwn(stored) || isAbandoned) return own;
    return { ...own, cron, timeZone, nextMs, otherNextMs: own.nextMs };
  }

  #isOwn(record: ScheduleRecord): boolean {
    return record.cron === this.#expression.cron && record.timeZone === this.#expression.timeZone;
  }

  #nextAfter(ms: number): number | undefined {
    return nextMoment(this.#expression, ms);
  }

  #reportEnd(
    run: StoredRun,
    result: ScheduledRunEnd['result'],
    reason?: string,
    error?: unknown,
  ): void {
    const event = { schedule: this.name, result };
    this.#context.instrumentation?.notify((observer) => observer.onScheduledRunEnd?.(event));
    if (result === 'completed') return;
    const text = `${runId(this.name, run.scheduledAtMs)} ${result === 'failed' ? 'failed' : 'was interrupted'}`;
    this.#log(reason ? 'error' : 'warn', reason ? `${text}: ${reason}` : text, error);
  }

  /** Logs a problem once, rather than on every retry. */
  #reportRetry(problem: string, error: unknown): void {
    const text = `${problem}, retrying: ${describeError(error)}`;
    const isOutage = isTransient(error) || HoldfastError.is(error, 'session-lost');
    if (text !== this.#lastProblem) this.#log(isOutage ? 'warn' : 'error', text, error);
    this.#lastProblem = text;
  }

  #log(level: LogLevel, message: string, error?: unknown): void {
    const fields = { schedule: this.name, ...(error !== undefined && { error }) };
    if (!this.#context.closing())
      this.#context.log(level, `Schedule "${this.name}": ${message}`, fields);
  }
}

/** Throws `invalid-argument` if an option is invalid. @internal */
export function checkScheduleOptions(options: ScheduleOptions): {
  readonly timeoutMs: number | undefined;
} {
  checkOptions(options, { timeZone: 'string', timeout: true, atMostOnce: 'boolean' });
  if (options.timeout === undefined) return { timeoutMs: undefined };
  const timeoutMs = parseDurationStrict(options.timeout, 'timeout');
  if (timeoutMs > 0) return { timeoutMs };
  throw invalidArgument(
    'timeout: 0 would fail every run immediately. Leave it out for no timeout.',
  );
}
