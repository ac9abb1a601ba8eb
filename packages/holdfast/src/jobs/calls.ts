/**
 * The public API for jobs, schedules, effects, and idempotency keys, which every database guard
 * provides (docs/reference/jobs.md).
 */
import type { Recurrence } from '../client/schedule/expression.ts';
import type { PresentedGrant } from '../guard/grants/presented-grant.ts';
import type { Duration } from '../model/duration.ts';
import type { JobOperations } from '../model/job-operations.ts';
import type { DatabaseWaitOptions, JobDetails, JobId, TriggerOptions } from '../model/jobs.ts';
import type { JobFailure } from './failure.ts';
import type { DatabaseScheduleOptions } from './schedules/options.ts';

/**
 * The type of a value after a round trip through JSON. For example, a `Date` becomes a string, and
 * an array loses any extra properties.
 */
export type AsJson<T> = T extends { toJSON(): infer J }
  ? J
  : T extends readonly (infer Element)[]
    ? number extends T['length']
      ? AsJson<Element>[]
      : { [K in keyof T]: AsJson<T[K]> }
    : T extends object
      ? {
          [K in keyof T as T[K] extends (...args: never) => unknown
            ? 0 extends T[K]
              ? K
              : never
            : K]: AsJson<T[K]>;
        }
      : T;

/** Options for `withIdempotencyKey`. `effect` accepts them too. */
export interface IdempotencyOptions<Payload = unknown> extends DatabaseWaitOptions {
  /**
   * The request's data, as JSON. Reusing a key or ID with a different payload throws
   * `idempotency-conflict`.
   */
  readonly payload?: Payload | undefined;
  /**
   * A lock to hold during the transaction. If you also pass `fence`, this is the lock that the
   * grant must be for. The lock is never held during an effect's external call.
   */
  readonly lock?: string | readonly string[] | undefined;
  /**
   * A grant whose fencing token is checked at the start of the transaction. It can come from this
   * process or another one.
   */
  readonly fence?: PresentedGrant | undefined;
  /** Whether the callback may run again after a rollback. Defaults to the guard's option of the same name. */
  readonly retryTransaction?: boolean | undefined;
}

/** What an effect's function and its `recover` callback receive. */
export interface EffectCall<Payload = undefined> {
  readonly payload: Payload;
  /** Pass this to the provider so that it can recognize a retry. It looks like a UUID, and depends only on the effect's ID and the namespace. */
  readonly idempotencyKey: string;
  /** Aborts after `timeout`. */
  readonly signal: AbortSignal;
  readonly firstCalledAt: Date;
}

/** What `recover` found out: the call didn't happen (`'call-again'`), or it did (`{ response }`). `undefined` leaves the effect in doubt. */
export type EffectRecovery<Response> = 'call-again' | { readonly response: Response } | undefined;

/** All options for an effect. `EffectOptions` adds the rules for combining them. */
export interface EffectSettings<Tx, Response, T = Response, Payload = undefined>
  extends IdempotencyOptions<Payload> {
  /**
   * Saves the response to your own tables, in a transaction that commits once. Callers then get
   * this function's result instead of the raw response.
   *
   * It requires `payload` (which may be `null`). Otherwise, two requests that share an ID could
   * charge one amount and record another.
   */
  readonly store?:
    | ((tx: Tx, response: AsJson<Response>, payload: Payload) => T | PromiseLike<T>)
    | undefined;
  /**
   * How long the provider deduplicates requests by `idempotencyKey`. Within that window, a call
   * that got no response is retried promptly.
   */
  readonly idempotentFor?: Duration | undefined;
  /** Asks the provider what happened. It runs when a call has no response by its deadline and `idempotentFor` doesn't apply. */
  readonly recover?:
    | ((
        call: EffectCall<Payload>,
      ) => EffectRecovery<NoInfer<Response>> | PromiseLike<EffectRecovery<NoInfer<Response>>>)
    | undefined;
  /** Returns true if an error from the call proves that nothing happened. The caller then gets that error, and can try again. */
  readonly hadNoEffect?: ((error: unknown) => boolean) | undefined;
  /** The timeout for each call, and for each `recover`. @default '30s' */
  readonly timeout?: Duration | undefined;
}

/**
 * Options for `effect`. `store` requires `payload`, and both `lock` and `fence` require `store`.
 */
export type EffectOptions<Tx, Response, T = Response, Payload = undefined> = EffectSettings<
  Tx,
  Response,
  T,
  Payload
> &
  (
    | { readonly store?: undefined; readonly lock?: undefined; readonly fence?: undefined }
    | { readonly store: unknown; readonly payload: NonNullable<unknown> | null }
  );

/** The second argument of a job's handler. It belongs to one attempt, and can't commit anything after that attempt is over. */
export interface Job<Tx, Checkpoint = undefined> {
  readonly id: string;
  readonly orderingKey: string | undefined;
  /** Where to resume: the last checkpoint that any attempt saved, or `initialCheckpoint` if there isn't one yet. */
  readonly checkpoint: AsJson<Checkpoint>;
  /** The attempt number, starting at 1. */
  readonly attempt: number;
  /**
   * Aborts once this attempt can no longer commit. The reason is a `HoldfastError`, whose `code` is `cancelled` if the job was
   * cancelled, `deadline-exceeded` if it timed out, or `closed` if a shutdown or `stop` is handing it over to another worker.
   */
  readonly signal: AbortSignal;
  /**
   * Saves a checkpoint, so that a later attempt resumes from here. Whatever `callback` writes through `tx` commits together
   * with the checkpoint. During a shutdown, it commits and then throws `closed`, and another worker takes over.
   * It requires the `initialCheckpoint` option. If you only need the transactions, use `null` for both checkpoints.
   * @example await job.saveCheckpoint(page + 1, (tx) => insertPage(tx, page));
   */
  saveCheckpoint(
    checkpoint: Exclude<Checkpoint, undefined>,
    callback?: (tx: Tx) => unknown,
  ): Promise<void>;
  /**
   * Runs `callback` in the transaction that marks the job as completed, so its writes commit exactly once. Its return value becomes
   * the job's result. You can't save a checkpoint or start an effect afterward.
   * @example return job.complete((tx) => markImported(tx));
   */
  complete<T>(callback: (tx: Tx) => T | PromiseLike<T>): Promise<AsJson<T>>;
  /**
   * Calls an external API like `holdfast.effect`, and ties the effect to this job. If the handler lets an `in-doubt` error propagate,
   * the job stays `in-doubt` until the effect is resolved. The job can't complete while the effect is pending, and a cancelled or
   * replaced attempt can't start the call or run `store`.
   * @example await job.effect(`charge/${job.id}`, ({ idempotencyKey }) => charge(idempotencyKey));
   */
  effect<Response, T = Response, Payload = undefined>(
    id: string,
    call: (call: EffectCall<Payload>) => Response | PromiseLike<Response>,
    options?: EffectOptions<Tx, Response, T, Payload>,
  ): Promise<AsJson<T>>;
  /**
   * Ends this attempt and runs the job again after `delay`, from its last checkpoint. This doesn't use up a retry, and the job
   * keeps its ordering key. It always throws, and the attempt is over even if you catch the error.
   * @example if (response.status === 429) throw job.snooze('30s');
   */
  snooze(delay: Duration): never;
  /**
   * Reports how far along the job is, as a percentage that's rounded to a whole number from 0 to 100. It doesn't affect retries.
   * The value is saved in the background at most twice a second, so you can call this in a tight loop.
   *
   * Throws `invalid-argument` if `percent` isn't a finite number, so don't divide by a total that may be 0.
   * @beta
   * @example if (total > 0) job.updateProgress((100 * done) / total);
   */
  updateProgress(percent: number): void;
}

/**
 * Sets a job's ID, when it runs, and its keys. If the ID already exists, the other options
 * have no effect.
 */
export interface EnqueueOptions {
  /**
   * Deduplicates the job: enqueuing the same ID again does nothing, or throws if the payload is different. Defaults to a
   * generated UUID, so if you retry an `enqueue` whose outcome is unknown without an ID, you may create a second job.
   */
  readonly id?: string | undefined;
  /** Runs the job no earlier than this long from now, by the database's clock. A number is in milliseconds. */
  readonly delay?: Duration | undefined;
  /** Runs the job no earlier than this time, by the database's clock. You can't combine it with `delay`. */
  readonly runAt?: Date | undefined;
  /** Jobs of this type that share a key run one at a time, in the order they were enqueued. It can be up to 512 characters long. */
  readonly orderingKey?: string | undefined;
  /**
   * Skips this job while another one of this type with the same key is unfinished, whatever its payload. You get that job's ID
   * instead. The key is free again once the job completes, fails, or is cancelled. It can be up to 512 characters long.
   * @beta
   */
  readonly uniqueKey?: string | undefined;
}

/** One job in the list that you pass to `enqueueMany`. */
export type JobEntry<Payload> = EnqueueOptions &
  (undefined extends Payload ? { readonly payload?: Payload } : { readonly payload: Payload });

/** The result of `enqueue`. */
export interface EnqueueResult {
  /** The job's ID. If an unfinished job had the same `uniqueKey`, this is that job's ID. */
  readonly id: string;
  /** False if a job with this ID or unique key already existed, in which case nothing changed. */
  readonly created: boolean;
}

/** The result of `enqueueMany`. */
export interface EnqueueManyResult {
  /** The ID of each entry, in the order of the list. */
  readonly ids: string[];
  /** How many jobs were new. */
  readonly created: number;
}

/** Options for `defineJob`. */
export interface JobOptions<Checkpoint = unknown, Tx = unknown, Payload = unknown> {
  /** What `job.checkpoint` is until the job saves one, as JSON. It enables `job.saveCheckpoint`, and gives checkpoints their type. */
  readonly initialCheckpoint?: Checkpoint | undefined;
  /** The maximum number of jobs of this type that each process runs at once. @default 5 */
  readonly concurrency?: number | undefined;
  /**
   * How many times to retry when the handler throws. The count resets whenever the job saves a new checkpoint or completes an
   * effect. If you don't set this, a job also keeps retrying for as long as an unanswered effect's `idempotentFor` window is open.
   * @default 3
   */
  readonly retries?: number | undefined;
  /** The delay before the first retry. It doubles with each retry, up to an hour. @default '1s' */
  readonly backoff?: Duration | undefined;
  /** Fails an attempt that runs longer than this. There's no timeout by default. */
  readonly timeout?: Duration | undefined;
  /** Reports the job as stalled after this long without a commit, counted across attempts. It keeps running. @default '15m' */
  readonly stalledAfter?: Duration | undefined;
  /**
   * Never runs the handler a second time on its own. An error, a crash, or a shutdown that
   * interrupts the job fails it instead.
   */
  readonly atMostOnce?: boolean | undefined;
  /**
   * Collapses waiting jobs that have the same ordering key and payload into one run. Right before a job starts, it absorbs the
   * ones that are next in line, even if they're delayed. Jobs without an ordering key aren't affected.
   */
  readonly coalesce?: boolean | undefined;
  /**
   * Whether this process picks up jobs in the background. Defaults to `true`, except in a
   * serverless function.
   *
   * With `false`, it only runs jobs during `runDueJobs`, and the ones that it passes to `enqueueAndWait`, plus any earlier jobs
   * with the same ordering key. The process can then exit on its own.
   */
  readonly worker?: boolean | undefined;
  /**
   * Whether a finished job keeps its payload until the job is pruned. With `false`, the payload is erased as soon as the job
   * completes or is cancelled, and the job's history leaves out error messages. A failed job keeps its payload, so that you can retry it.
   * @beta
   * @default true
   */
  readonly keepPayload?: boolean | undefined;
  /**
   * Runs when a job finally fails, including after a timeout or its last crash, on whichever worker is alive. Its writes through
   * `tx` commit exactly once, in the transaction that marks the job as failed. It doesn't run for a cancelled or in-doubt job.
   *
   * If it throws or takes longer than a minute, it's retried. After ten attempts, the job fails without it.
   * @beta
   * @example onFailure: (tx, { payload, error }) => markFailed(tx, payload.reportId, error)
   */
  readonly onFailure?: ((tx: Tx, failure: JobFailure<Payload>) => unknown) | undefined;
}

/** Options for `runDueJobs`. @beta */
export interface RunDueJobsOptions {
  /**
   * How long the call may run. No new jobs start in the last fifth of this time, and any that are still running at the end are
   * handed over to the next call or another worker. If a job has run for nearly the whole call without saving a new checkpoint or
   * completing an effect, that counts as a timeout error instead.
   * @default '1m'
   */
  readonly timeout?: Duration | undefined;
}

/** Counts the jobs and scheduled runs that this process worked on during `runDueJobs`. @beta */
export interface RunDueJobsResult {
  readonly completed: number;
  readonly failed: number;
  readonly inDoubt: number;
  /** How many attempts ended with the job set to run again, because of an error, a snooze, or the timeout. */
  readonly rescheduled: number;
  /** True if the call ran out of time, so more jobs may be due. */
  readonly hasTimedOut: boolean;
}

/** Options for `defineJob` when the job runs on a cron schedule. */
export interface CronJobOptions<Checkpoint = unknown, Tx = unknown>
  extends Omit<JobOptions<Checkpoint>, 'coalesce' | 'keepPayload' | 'onFailure'>,
    Omit<DatabaseScheduleOptions<Tx>, Exclude<keyof JobOptions, 'onFailure'>> {
  readonly cron: Recurrence;
}

/**
 * The return type of a call made with `tx`. It's a promise, except on SQLite, where transactions
 * are synchronous.
 */
export type InTransaction<Tx, T> = Tx extends { prepare: unknown; exec: unknown } ? T : Promise<T>;

/** Options for stopping a job type or a schedule in this process. */
export interface StopOptions {
  /** How long running handlers get before their signals abort and their jobs are handed over. */
  readonly drain?: Duration | undefined;
}

/** Enqueues and reads the jobs of one type. `defineJob` returns it. */
export interface JobHandle<Tx, Payload = void, Result = unknown, Checkpoint = undefined> {
  readonly name: string;
  /**
   * Enqueues a job as part of your transaction, so the job only exists if that transaction commits.
   * On SQLite, this is synchronous.
   *
   * Throws `idempotency-conflict` if the ID was already used with a different payload, or
   * `invalid-argument` if the payload or an option is invalid.
   * @example await imports.enqueue({ file }, { tx });
   */
  enqueue(
    payload: Payload,
    options: EnqueueOptions & { readonly tx: Tx },
  ): InTransaction<Tx, EnqueueResult>;
  /**
   * Stores a job for any worker to run, and resolves once it's stored. Pass an `id` to deduplicate
   * it.
   *
   * Throws `idempotency-conflict` if the ID was already used with a different payload, or
   * `invalid-argument` if the payload or an option is invalid.
   * @example const { id, created } = await imports.enqueue({ file }, { id: 'january', delay: '5m' });
   */
  enqueue(payload: Payload, options?: EnqueueOptions & DatabaseWaitOptions): Promise<EnqueueResult>;
  /** Enqueues a list of jobs as part of your transaction. On SQLite, this is synchronous. */
  enqueueMany(
    jobs: Iterable<JobEntry<Payload>>,
    options: { readonly tx: Tx },
  ): InTransaction<Tx, EnqueueManyResult>;
  /**
   * Enqueues a list of jobs in batches. Jobs that share an ordering key run in the order of the list. Without `tx`, a call
   * that fails may have stored some of the jobs, so give them IDs if you're going to retry it. For a long list, the result is
   * too large for `withIdempotencyKey` to store, so don't return it from there.
   * @example await imports.enqueueMany(files.map((file) => ({ payload: { file }, id: file })));
   */
  enqueueMany(
    jobs: Iterable<JobEntry<Payload>>,
    options?: DatabaseWaitOptions,
  ): Promise<EnqueueManyResult>;
  /**
   * Enqueues a job and waits for its result, no matter which process runs it. `waitTimeout` and
   * `signal` only stop the waiting, and don't cancel the job.
   *
   * Throws `job-failed` if the job fails, `cancelled` if it's cancelled, or `in-doubt` if it's
   * blocked on an effect whose outcome is unknown. If the job disappears from the database before
   * this call has read its result, it throws `not-found`.
   * @example const rowCount = await imports.enqueueAndWait({ file });
   */
  enqueueAndWait(
    payload: Payload,
    options?: EnqueueOptions & DatabaseWaitOptions,
  ): Promise<AsJson<Result>>;
  /**
   * Cancels the delayed, waiting, and running jobs with this ordering key, and returns how many there were. A job with an
   * in-doubt effect stays and keeps the key. To cancel that one, or any single job, use `holdfast.jobs.cancel`.
   * @example await timers.cancel({ orderingKey: `cart/${cartId}` });
   */
  cancel(options: { readonly orderingKey: string } & DatabaseWaitOptions): Promise<number>;
  /** Reads a job's state, checkpoint, and result. Returns `undefined` if the job doesn't exist or has been pruned. */
  get(
    id: string,
    options?: DatabaseWaitOptions,
  ): Promise<JobDetails<AsJson<Result>, AsJson<Checkpoint>> | undefined>;
  /**
   * Stops running jobs of this type in this process, and hands the running ones over to other workers. With `drain`, they first
   * get that long to finish or to reach their next checkpoint or effect. Without it, their signals abort immediately.
   * @example await imports.stop({ drain: '20s' });
   */
  stop(options?: StopOptions): Promise<void>;
}

/**
 * One attempt at a scheduled run from `holdfast.schedule`. It doesn't include a fencing token, so
 * acquire a lock if you need one.
 */
export interface DatabaseScheduledRun extends Pick<Job<unknown>, 'id' | 'attempt' | 'signal'> {
  /** The time that this run was scheduled for. `id` is the same time as an ISO string. */
  readonly scheduledAt: Date;
}

export interface DatabaseSchedule {
  readonly name: string;
  /**
   * Triggers the schedule like `holdfast.schedules.trigger`, and waits for that run's result. It
   * doesn't wait for the jobs that the run enqueued, or report which of them it retried or skipped.
   *
   * Throws `conflict` if there's no run to resume and you didn't pass `extra`, or if `atMostOnce`
   * prevents resuming it. It also throws the same errors as `enqueueAndWait`.
   */
  triggerAndWait(options?: TriggerOptions): Promise<unknown>;
  /**
   * Stops the schedule in this process, after finishing a run that's due or in progress. Pass `drain` to limit how long that
   * may take. Don't await this inside the callback.
   */
  stop(options?: StopOptions): Promise<void>;
}

/** @internal */
export interface JobCalendar {
  /** Throws `unsupported` unless the instance uses a test backend, because it would otherwise run other processes' jobs early. */
  now(): number;
  skipTo(atMs: number): void;
  /** Returns the first job that becomes due after this time, among the job types that have a handler here. */
  findNext(afterMs: number): Promise<(JobId & { readonly dueAtMs: number }) | undefined>;
  /** Returns when the next scheduled run after this time is due, or `Infinity` if there isn't one. */
  findNextRun(afterMs: number): Promise<number>;
}

export interface JobCalls<Tx> extends JobOperations {
  /**
   * Runs `callback` in a transaction that commits at most once for this key. Later and concurrent
   * callers get the stored result instead. If `callback` throws, nothing is stored, so you can try
   * again. Keys are kept for the `retention` period.
   *
   * Throws `idempotency-conflict` if the key was already used with a different payload.
   * @example await holdfast.withIdempotencyKey('order/42', (tx) => insertOrder(tx, order), { payload: order });
   */
  withIdempotencyKey<T>(
    key: string,
    callback: (tx: Tx) => T | PromiseLike<T>,
    options?: IdempotencyOptions,
  ): Promise<AsJson<T>>;
  /**
   * Calls an external API and records its response, which every caller with this ID then gets.
   * `call` runs outside any transaction, and only runs again if that's known to be safe.
   *
   * Throws `in-doubt` if the call's outcome can't be determined, and the effect then stays in doubt
   * until it's resolved. Throws `cancelled` if an operator abandoned the effect, or
   * `idempotency-conflict` if the ID was already used with a different payload.
   * @example
   * await holdfast.effect('charge/42', ({ payload, idempotencyKey }) => charge(payload, idempotencyKey), {
   *   payload: { cents: 500 },
   *   idempotentFor: '23h',
   *   store: (tx, response, payload) => savePayment(tx, response, payload),
   * });
   */
  effect<Response, T = Response, Payload = undefined>(
    id: string,
    call: (call: EffectCall<Payload>) => Response | PromiseLike<Response>,
    options?: EffectOptions<Tx, Response, T, Payload>,
  ): Promise<AsJson<T>>;
  /**
   * Returns a handle that enqueues and reads jobs of this type, for a process that doesn't run them.
   * @example const imports = holdfast.defineJob<{ file: string }>('import');
   */
  defineJob<Payload = void, Result = unknown, Checkpoint = undefined>(
    name: string,
    options?: Pick<JobOptions, 'keepPayload'>,
  ): JobHandle<Tx, Payload, Result, Checkpoint>;
  // This overload has to come before the general one below, because the compiler takes the
  // handler's types from the first overload whose options fit.
  /**
   * Defines a job that runs on a schedule. Use it instead of `schedule` if the task needs checkpoints or `job.effect`.
   * @example
   * holdfast.defineJob('digest', (run, job) => {
   *   const day = run.scheduledAt.toISOString().slice(0, 10);
   *   return job.effect(`digest/${day}`, send);
   * }, { cron: '0 8 * * *' });
   */
  defineJob<Checkpoint = undefined>(
    name: string,
    handler: (run: DatabaseScheduledRun, job: Job<Tx, NoInfer<Checkpoint>>) => unknown,
    options: CronJobOptions<Checkpoint, Tx>,
  ): DatabaseSchedule;
  /**
   * Defines a job type, and makes this process a worker for it. If a worker crashes, another one resumes the job from its last
   * checkpoint. The payload's type comes from the handler's first parameter, the result's from its return value, and the
   * checkpoint's from `initialCheckpoint`. All three are stored as JSON. By default, the payload and the result can be 4 MiB each, and a checkpoint 64 KiB.
   * @example
   * const imports = holdfast.defineJob('import', async (payload: { file: string }, job) => {
   *   for (let page = job.checkpoint; page < 20; page++)
   *     await job.saveCheckpoint(page + 1, (tx) => insertPage(tx, payload.file, page));
   * }, { initialCheckpoint: 0 });
   */
  defineJob<Payload = void, Result = unknown, Checkpoint = undefined>(
    name: string,
    handler: (payload: Payload, job: Job<Tx, NoInfer<Checkpoint>>) => Result,
    options?: JobOptions<Checkpoint, Tx, NoInfer<Payload>>,
  ): JobHandle<Tx, Payload, Awaited<Result>, Checkpoint>;
  /**
   * Runs the callback in a transaction on a cron schedule. Register it on every replica, and each run's writes commit exactly
   * once. The time zone is UTC unless you set `timeZone`. For checkpoints or external calls, use `defineJob` with `cron`.
   *
   * @example holdfast.schedule('billing', '0 2 1 * *', (tx, run) => bill(tx, run.scheduledAt));
   */
  schedule(
    name: string,
    when: Recurrence,
    callback: (tx: Tx, run: DatabaseScheduledRun) => unknown,
    options?: DatabaseScheduleOptions<Tx>,
  ): DatabaseSchedule;
  /**
   * Runs the jobs and scheduled runs that are due, and resolves when there are none left or `timeout` expires. Use it where
   * nothing can run in the background, such as a serverless function that's called by a cron request. It covers every job type
   * and schedule that this instance has a handler for, and it's safe next to workers and other such calls.
   *
   * It doesn't wait for delayed jobs or for retries that are backing off. If the database is still unreachable when `timeout`
   * expires, it throws `unavailable`.
   * @beta
   * @example const { completed, failed } = await holdfast.runDueJobs({ timeout: '50s' });
   */
  runDueJobs(options?: RunDueJobsOptions): Promise<RunDueJobsResult>;
  /** Lets `holdfast/testing` skip ahead to the next delayed job or retry. @internal */
  readonly jobCalendar: JobCalendar;
}
