/**
 * The operator API for inspecting and managing the jobs, effects, and schedules in a database. Only
 * `get` returns payloads, responses, results, and full error messages. None of these calls needs a
 * lock backend.
 */
import type { Duration } from './duration.ts';

/** `get` stops counting a key's waiting jobs here, so that a long queue doesn't slow it down. */
export const WAITING_FOR_KEY_MAX = 1_000;

export interface DatabaseWaitOptions {
  /** How long to wait for the database, or for another caller that's using the same ID. */
  readonly waitTimeout?: Duration | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface PageOptions extends DatabaseWaitOptions {
  /** The cursor to continue from. Pass the previous page's `next`. */
  readonly after?: string | undefined;
  /** The page size, up to 1,000. @default 100 */
  readonly limit?: number | undefined;
}

export interface ReportPage<T> {
  readonly items: readonly T[];
  /** The cursor for the next page, or `undefined` on the last page. */
  readonly next: string | undefined;
}

export interface JobId {
  readonly name: string;
  readonly id: string;
}

/**
 * The state of a job.
 *
 * - `waiting`: The job needs a free worker or its ordering key, or it's backing off before a retry.
 * - `delayed`: The job has a `delay` or `runAt`, or it was snoozed.
 * - `in-doubt`: The job is blocked by an effect that may or may not have happened.
 * - `skipped`: The job was coalesced into another one, or it's a scheduled run that was skipped.
 */
export type JobState =
  'failed' | 'in-doubt' | 'running' | 'waiting' | 'delayed' | 'cancelled' | 'completed' | 'skipped';
export type JobCounts = Readonly<Partial<Record<JobState, number>>>;

export interface JobReport extends JobId {
  readonly state: JobState;
  /**
   * True if the job hasn't committed anything for `stalledAfter`. This only applies while it's
   * running, backing off, or snoozing briefly.
   */
  readonly isStalled: boolean;
  readonly isAtMostOnce: boolean;
  readonly attempts: number;
  readonly commits: number;
  /**
   * How many attempts were interrupted by the loss of their worker since the job last made
   * progress.
   */
  readonly crashes: number;
  /** The worker that ran the latest attempt. */
  readonly holder: string | undefined;
  /** A summary of the latest error, or the reason a scheduled run was skipped. */
  readonly error: string | undefined;
  /** The ID of the in-doubt or abandoned effect that stopped the job. */
  readonly effect: string | undefined;
  /** The job that enqueued this one as part of its transaction. */
  readonly parent: JobId | undefined;
  readonly orderingKey: string | undefined;
  /** True if the job holds its ordering key, so that later jobs with that key have to wait for it. */
  readonly holdsKey: boolean;
  /** The ID of the job that ran instead of this one. */
  readonly coalescedInto: string | undefined;
  /** @beta */
  readonly uniqueKey: string | undefined;
  /** The last percentage that the handler passed to `job.updateProgress`. @beta */
  readonly progress: number | undefined;
  /**
   * The state of the job's `onFailure` handler, or `undefined` if it isn't due. While it's `pending`, the job has given up, but
   * still counts as waiting or running. The job becomes `failed` when the handler commits (`completed`), or when Holdfast stops
   * retrying the handler (`failed`).
   * @beta
   */
  readonly failureHandler: 'pending' | 'completed' | 'failed' | undefined;
  /** A summary of the error that the `onFailure` handler last threw. @beta */
  readonly failureHandlerError: string | undefined;
  /** False if the job's type has `keepPayload: false`. Cancelling such a job erases its payload, so it can't be retried. @beta */
  readonly keepsPayload: boolean;
  /** @beta */
  readonly enqueuedAtMs: number;
  /** The earliest time that a delayed or waiting job can run. */
  readonly dueAtMs: number | undefined;
  readonly startedAtMs: number | undefined;
  /** When the job last committed or changed state. */
  readonly updatedAtMs: number;
}

/** One attempt in a job's history. @beta */
export interface JobAttempt {
  /** The same number as `job.attempt`. */
  readonly attempt: number;
  /** The worker that ran the attempt. */
  readonly holder: string;
  readonly startedAtMs: number;
  /** When the attempt's outcome was recorded. For a crash, that's when another worker noticed it. */
  readonly endedAtMs: number | undefined;
  /**
   * Why the attempt ended, unless it's still `running`.
   *
   * - `error` and `timeout`: The handler threw, or ran longer than its `timeout`.
   * - `crash`: The worker died or was paused, or the attempt's transaction was lost.
   * - `conflict`: The attempt's transaction conflicted with another one.
   * - `handed-over`: The worker gave the job up, for example because it was shutting down.
   * - `cancelled` and `restarted`: Someone cancelled or restarted the job while it was running.
   */
  readonly outcome:
    | 'running'
    | 'completed'
    | 'error'
    | 'timeout'
    | 'crash'
    | 'conflict'
    | 'snoozed'
    | 'handed-over'
    | 'cancelled'
    | 'restarted';
  /** A summary of the attempt's error. Errors aren't recorded for a job type that has `keepPayload: false`. */
  readonly error: string | undefined;
  /** The start of the full error message, if it says more than the summary. It may contain query parameters. */
  readonly errorDetail: string | undefined;
}

export interface JobDetails<Result = unknown, Checkpoint = unknown> extends JobReport {
  /** The job's payload. It's kept until the job is pruned, unless the job's type has `keepPayload: false`. */
  readonly payload: unknown;
  /** The job's last ten attempts, oldest first. @beta */
  readonly history: readonly JobAttempt[];
  readonly checkpoint: Checkpoint | undefined;
  readonly result: Result | undefined;
  /**
   * The full message of the latest error, including its causes. It may contain query parameters.
   */
  readonly errorDetail: string | undefined;
  /** Like `errorDetail`, for the error that the `onFailure` handler last threw. @beta */
  readonly failureHandlerErrorDetail: string | undefined;
  /** The job that holds this job's ordering key, which may be this job itself. It's undefined if the key is free or there isn't one. */
  readonly keyHolder: { readonly id: string; readonly state: JobState } | undefined;
  /**
   * How many jobs are waiting for this job's ordering key, including this one if it's waiting too. Delayed jobs aren't counted.
   * Counting stops at 1,000, so that value means "1,000 or more". It's undefined if the job doesn't have a key.
   */
  readonly waitingForKey: number | undefined;
}

/** Filters jobs by type (`name`), or by the job or scheduled run that enqueued them (`parent`). */
export interface JobFilter {
  readonly name?: string | undefined;
  readonly parent?: JobId | undefined;
}

/** A summary of the unfinished jobs of one type. @beta */
export interface JobSummary {
  readonly name: string;
  readonly counts: JobCounts;
  readonly stalled: number;
  /** How many ordering keys are held by an in-doubt job. Later jobs with those keys can't run until it's resolved or cancelled. */
  readonly blockedKeys: number;
  /** How many live processes are polling for this job type. */
  readonly workers: number;
  /**
   * True if no worker handles this job type and a job has been due for a minute. For a delayed job,
   * that minute starts at its due time.
   */
  readonly lacksWorker: boolean;
}

/** @beta */
export interface JobsOverview {
  /** Identifies the database that was read. It doesn't include credentials. */
  readonly store: string;
  readonly namespace: string;
  readonly nowMs: number;
  readonly names: readonly JobSummary[];
  /** The other namespaces in this database that have unfinished jobs or effects. */
  readonly otherNamespaces: readonly string[];
}

export interface RetryOptions extends DatabaseWaitOptions {
  /** Confirms that you want to start an `atMostOnce` job a second time. */
  readonly force?: boolean | undefined;
}

export interface BulkRetryOptions extends DatabaseWaitOptions {
  /**
   * Also retries failed jobs that have an ordering key. They run in their original order, after the
   * job that currently holds their key. Newer jobs with that key may already have run, so only set
   * this if it's safe for an older job to run after them.
   */
  readonly includeOrdered?: boolean | undefined;
}

export interface BulkRetryResult {
  /** How many failed or in-doubt jobs were retried. */
  readonly retried: number;
  /** How many jobs weren't retried, by reason. A job counts once, for `atMostOnce` before `orderingKey`, and for `uniqueKey` last. */
  readonly skipped: {
    /** Failed jobs that have an ordering key. To retry them, pass `includeOrdered`. */
    readonly orderingKey: number;
    /** Failed or in-doubt jobs that use `atMostOnce`. Each one has to be retried separately. */
    readonly atMostOnce: number;
    /** Failed jobs whose unique key belongs to another unfinished job, which may be one that this call retried. */
    readonly uniqueKey: number;
  };
}

/**
 * Inspects, retries, and cancels jobs. A retried job always resumes from its last checkpoint and
 * keeps its recorded effects.
 *
 * Methods that change a job throw `not-found` if it doesn't exist, and `conflict` if its state
 * doesn't allow the change. If the job's `onFailure` handler is pending, they wait for it first.
 */
export interface Jobs {
  /** Summarizes the unfinished jobs and the workers for each job type. @beta */
  overview(options?: DatabaseWaitOptions): Promise<JobsOverview>;
  /**
   * Lists jobs one page at a time, grouped by state in the order of `JobState`.
   *
   * @example const { items, next } = await holdfast.jobs.list({ state: 'failed' });
   */
  list(
    options?: JobFilter &
      PageOptions & {
        readonly state?: JobState | undefined;
        /** Lists only the jobs with this ordering key, sorted within each state by when they were enqueued. Requires `name`. */
        readonly orderingKey?: string | undefined;
        /** Lists only the stalled jobs. @beta */
        readonly stalled?: boolean | undefined;
      },
  ): Promise<ReportPage<JobReport>>;
  /** Reads a job, including its payload, checkpoint, and result. Returns `undefined` if it doesn't exist or has been pruned. */
  get(name: string, id: string, options?: DatabaseWaitOptions): Promise<JobDetails | undefined>;
  /**
   * Makes a failed, in-doubt, cancelled, waiting, or delayed job due now, and resets its retry
   * count. A job with an ordering key still waits its turn, and a running job is left alone.
   * Throws `conflict` if another unfinished job has this job's unique key.
   */
  retry(name: string, id: string, options?: RetryOptions): Promise<void>;
  /** Runs a job again from its last checkpoint, like `retry`, but also aborts a running attempt, even one that hangs. */
  restart(name: string, id: string, options?: RetryOptions): Promise<void>;
  /** Cancels a job, so that it can't commit anything more or start an effect. `retry` undoes this, unless the job's type has `keepPayload: false`. */
  cancel(
    name: string,
    id: string,
    options?: DatabaseWaitOptions & {
      /** Cancels the job even if its `onFailure` handler is pending, so that the handler never runs. @beta */
      readonly force?: boolean | undefined;
    },
  ): Promise<void>;
  /**
   * Retries failed and in-doubt jobs, and returns how many it retried and skipped. It skips
   * `atMostOnce` jobs, and jobs whose unique key is taken. Unless you pass `includeOrdered`, it also skips failed jobs that have an
   * ordering key, because they could overwrite the changes of newer jobs with that key.
   *
   * @example const { retried, skipped } = await holdfast.jobs.retryFailed({ name: 'sync' });
   */
  retryFailed(options: JobFilter & BulkRetryOptions): Promise<BulkRetryResult>;
  /** Cancels the failed jobs, so that they no longer need attention, and returns how many there were. */
  cancelFailed(options: JobFilter & DatabaseWaitOptions): Promise<number>;
}

export interface EffectReport {
  readonly id: string;
  /** The key that the effect's function received. The provider only knows it if that function passed it on. */
  readonly idempotencyKey: string;
  /**
   * Pass this to `resolve`, so that your decision only applies if the effect hasn't changed since
   * you read it.
   */
  readonly version: string;
  /**
   * The effect's state. In `responded` and `call-again`, it's waiting for your code to run the
   * effect again. `late-response` means that a response arrived after another response, or after
   * the effect was abandoned.
   */
  readonly state:
    | 'calling'
    | 'in-doubt'
    | 'call-again'
    | 'responded'
    | 'late-response'
    | 'abandoned'
    | 'completed'
    | 'unused';
  /** True if no process is expected to finish this effect automatically. */
  readonly needsIntervention: boolean;
  /** The resolutions that `resolve` accepts in this state. */
  readonly actions: readonly ('response' | Extract<EffectResolution, string>)[];
  /**
   * True if the latest call never reported back. If `holder` is only paused, its request may still
   * reach the provider.
   */
  readonly mayStillCall: boolean;
  /**
   * When the `idempotentFor` window closes, if it's still open. Until then, retrying the job or
   * running the effect again resolves an in-doubt effect without manual intervention.
   */
  readonly retryableUntilMs: number | undefined;
  readonly calls: number;
  readonly holder: string;
  /** The error's name and code. The message is left out because it may contain secrets. */
  readonly error: string | undefined;
  readonly job: (JobId & { readonly state: JobState }) | undefined;
  readonly firstCalledAtMs: number;
  readonly updatedAtMs: number;
}

export interface EffectDetails extends EffectReport {
  /** The effect's payload, which is deleted when the effect completes. */
  readonly payload: unknown;
  /** Responses that Holdfast recorded, but that weren't committed by the `store` callback. */
  readonly responses: readonly unknown[];
  readonly result: unknown;
  /** The error that the last call threw, with its message and causes. It may contain secrets, and is erased when the effect is completed. */
  readonly errorDetail: string | undefined;
}

/**
 * Your decision about an effect. No resolution ever erases a response.
 *
 * - `{ response }`: The in-doubt call did happen, with this response. You can correct it with
 *   another `{ response }` until the `store` callback commits it.
 * - `call-again`: Allow the in-doubt call to be made again.
 * - `abandon`: Give up on the effect. Callers then get a `cancelled` error.
 * - `reopen`: Undo `abandon`.
 * - `acknowledge`: Confirm that you've dealt with the effect's late responses.
 */
export type EffectResolution =
  { readonly response: unknown } | 'call-again' | 'abandon' | 'reopen' | 'acknowledge';

export interface Effects {
  /** Lists the effects that are unfinished, abandoned, or have a late response, oldest first. */
  list(options?: PageOptions): Promise<ReportPage<EffectReport>>;
  /** Reads an effect, including its payload and responses. Returns `undefined` if it doesn't exist or has been pruned. */
  get(id: string, options?: DatabaseWaitOptions): Promise<EffectDetails | undefined>;
  /**
   * Records your decision about an in-doubt effect, so that its job can continue. Throws `conflict` if the effect has changed
   * since you read it or the resolution doesn't apply, and `not-found` if it doesn't exist.
   */
  resolve(
    id: string,
    resolution: EffectResolution,
    options: DatabaseWaitOptions & { readonly version: string },
  ): Promise<void>;
}

/**
 * One run of a schedule. A run is a job whose name is the schedule's name and whose ID is its
 * scheduled time in ISO format.
 */
export interface ScheduledRunReport extends JobReport {
  /** Counts the jobs that this run enqueued and that haven't completed. */
  readonly items: JobCounts;
}

/** Resuming a run doesn't touch its cancelled or delayed jobs, so they don't count as something to resume. */
export function isResumable({ state, items }: ScheduledRunReport): boolean {
  return (
    state !== 'completed' ||
    Object.keys(items).some((one) => one !== 'cancelled' && one !== 'delayed')
  );
}

export interface DatabaseScheduleReport {
  readonly name: string;
  readonly cron: string;
  readonly timeZone: string;
  readonly nextMs: number | undefined;
  readonly isPaused: boolean;
  /** True if a run is a minute overdue, which means that no running process has this schedule. */
  readonly isLate: boolean;
  /** The most recent run that wasn't skipped. */
  readonly last: ScheduledRunReport | undefined;
  readonly lastCompletedMs: number | undefined;
  /** Counts the failed and in-doubt jobs that earlier runs enqueued. */
  readonly earlierItems: JobCounts;
}

export interface TriggerOptions extends BulkRetryOptions {
  /**
   * Starts an extra run from the beginning. If the last run failed or is unfinished, that run is
   * resumed instead.
   */
  readonly extra?: boolean | undefined;
}

/** `retried` and `skipped` count the jobs that the run enqueued, so they're zero for an extra run. */
export interface TriggerResult extends BulkRetryResult {
  /** The ID of the run that was resumed or started. */
  readonly id: string;
  readonly isExtra: boolean;
}

/** Inspects and controls schedules. Throws `not-found` if the schedule you name doesn't exist. */
export interface DatabaseSchedules {
  /** Lists the schedules, with their last and next runs. */
  list(options?: DatabaseWaitOptions): Promise<DatabaseScheduleReport[]>;
  /** Lists a schedule's runs, newest first. */
  history(name: string, options?: PageOptions): Promise<ReportPage<ScheduledRunReport>>;
  /**
   * Resumes the last run if it didn't complete, and retries the failed jobs that it enqueued, as
   * `jobs.retryFailed` does. If the last run is finished, pass `extra` to start another one instead.
   *
   * This works even while the schedule is paused, and resolves as soon as the request is saved.
   * Throws `conflict` if there's nothing to resume and you didn't pass `extra`.
   */
  trigger(name: string, options?: TriggerOptions): Promise<TriggerResult>;
  /** Pauses a schedule. New runs are skipped until you call `resume`, and waiting ones are held back. */
  pause(name: string, options?: DatabaseWaitOptions): Promise<void>;
  /** Resumes a paused schedule. */
  resume(name: string, options?: DatabaseWaitOptions): Promise<void>;
  /** Deletes a schedule and its runs. Throws `conflict` if a running worker still defines it. */
  remove(name: string, options?: DatabaseWaitOptions): Promise<void>;
}

/** Whether `keepPayload: false` has taken effect. A job that was cancelled because its effect was abandoned keeps its payload, since the effect can be reopened. */
export function isPayloadErased({ keepsPayload, state, effect }: JobReport): boolean {
  if (keepsPayload) return false;
  return state === 'cancelled'
    ? effect === undefined
    : state === 'completed' || state === 'skipped';
}
