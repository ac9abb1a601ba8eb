/**
 * What operators see of the jobs, effects and schedules in a database, and what they can do. Only `get` shows payloads,
 * responses, results and whole errors. No call needs a backend.
 */
import type { Duration } from './duration.ts';

/** `get` stops counting a key's waiting jobs here, so that a long queue doesn't slow it down. */
export const WAITING_FOR_KEY_MAX = 1_000;

export interface DatabaseWaitOptions {
  /** How long to wait for the database, and for another caller with the same id. */
  readonly waitTimeout?: Duration | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface PageOptions extends DatabaseWaitOptions {
  /** The `next` of the previous page. */
  readonly after?: string | undefined;
  /** At most 1,000. @default 100 */
  readonly limit?: number | undefined;
}

export interface ReportPage<T> {
  readonly items: readonly T[];
  /** Absent on the last page. */
  readonly next: string | undefined;
}

export interface JobId {
  readonly name: string;
  readonly id: string;
}

/**
 * A `waiting` job needs a free worker or its ordering key, or is backing off before a retry. A `delayed` job has a `delay` or
 * `runAt`, or was snoozed. An `in-doubt` job waits for an effect that's in doubt. A `skipped` job was coalesced into another one, or
 * is a scheduled run that was left out.
 */
export type JobState =
  | 'failed'
  | 'in-doubt'
  | 'running'
  | 'waiting'
  | 'delayed'
  | 'cancelled'
  | 'completed'
  | 'skipped';
export type JobCounts = Readonly<Partial<Record<JobState, number>>>;

export interface JobReport extends JobId {
  readonly state: JobState;
  /** The job is running, backing off, or snoozing briefly, and none of its attempts has committed for `stalledAfter`. */
  readonly isStalled: boolean;
  readonly isAtMostOnce: boolean;
  readonly attempts: number;
  readonly commits: number;
  /** The attempts that were lost with their worker, since the last progress. */
  readonly crashes: number;
  /** The worker of the last attempt. */
  readonly holder: string | undefined;
  /** The last error in short, or why a run was skipped. */
  readonly error: string | undefined;
  /** The id of the effect whose doubt or abandonment has stopped the job. */
  readonly effect: string | undefined;
  /** The job in whose transaction this one was enqueued. */
  readonly parent: JobId | undefined;
  readonly orderingKey: string | undefined;
  /** True if the job holds its ordering key, so that later jobs with that key have to wait for it. */
  readonly holdsKey: boolean;
  /** The ID of the job that ran instead of this one. */
  readonly coalescedInto: string | undefined;
  /** When a delayed or waiting job may run. */
  readonly dueAtMs: number | undefined;
  readonly startedAtMs: number | undefined;
  /** The time of the last commit or change of state. */
  readonly updatedAtMs: number;
}

export interface JobDetails<Result = unknown, Checkpoint = unknown> extends JobReport {
  /** The payload is removed when the job is completed. */
  readonly payload: unknown;
  readonly checkpoint: Checkpoint | undefined;
  readonly result: Result | undefined;
  /** The whole message of the last error, with its causes. It may contain the values of a query. */
  readonly errorDetail: string | undefined;
  /** The job that holds this job's ordering key, which may be this job itself. It's undefined if the key is free or there isn't one. */
  readonly keyHolder: { readonly id: string; readonly state: JobState } | undefined;
  /**
   * How many jobs are waiting for this job's ordering key, including this one if it's waiting too. Delayed jobs aren't counted.
   * Counting stops at 1,000, so that value means "1,000 or more". It's undefined if the job doesn't have a key.
   */
  readonly waitingForKey: number | undefined;
}

/** Selects the jobs of a name, or those that a job or run enqueued. */
export interface JobFilter {
  readonly name?: string | undefined;
  readonly parent?: JobId | undefined;
}

/** The unfinished jobs of one name. @beta */
export interface JobSummary {
  readonly name: string;
  readonly counts: JobCounts;
  readonly stalled: number;
  /** How many ordering keys are held by an in-doubt job. Later jobs with those keys can't run until it's resolved or cancelled. */
  readonly blockedKeys: number;
  /** The live processes that poll for this name. */
  readonly workers: number;
  /** No worker defines this name, and a job has been due for a minute. A delayed job only counts from its due time. */
  readonly lacksWorker: boolean;
}

/** @beta */
export interface JobsOverview {
  /** The database that was read, without credentials. */
  readonly store: string;
  readonly namespace: string;
  readonly nowMs: number;
  readonly names: readonly JobSummary[];
  /** The other namespaces of this database that have unfinished jobs or effects. */
  readonly otherNamespaces: readonly string[];
}

export interface RetryOptions extends DatabaseWaitOptions {
  /** Confirms that a job with `atMostOnce` may begin a second time. */
  readonly force?: boolean | undefined;
}

/** A job always goes on from its checkpoint, and with the effects that it has had. Errors: `not-found`, `conflict`. */
export interface Jobs {
  /** @beta */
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
   * Makes a failed, in-doubt, cancelled, waiting, or delayed job due now, with all its retries. A job with an ordering key still
   * waits its turn, and a running job is left alone.
   */
  retry(name: string, id: string, options?: RetryOptions): Promise<void>;
  /** Runs a job again from its last checkpoint, like `retry`, but also aborts a running attempt, even one that hangs. */
  restart(name: string, id: string, options?: RetryOptions): Promise<void>;
  /** Cancels a job, so that it can't commit anything more or start an effect. `retry` undoes this. */
  cancel(name: string, id: string, options?: DatabaseWaitOptions): Promise<void>;
  /**
   * Retries the failed and in-doubt jobs, and returns how many there were. It leaves out jobs with `atMostOnce`, and jobs that a later
   * one with the same ordering key has overtaken. You can retry those one at a time.
   */
  retryFailed(options: JobFilter & DatabaseWaitOptions): Promise<number>;
  /** Cancels the failed jobs, so that they no longer need attention, and returns how many there were. */
  cancelFailed(options: JobFilter & DatabaseWaitOptions): Promise<number>;
}

export interface EffectReport {
  readonly id: string;
  /** The key that the effect's function received. The provider only knows it if that function passed it on. */
  readonly idempotencyKey: string;
  /** `resolve` needs it, so that it decides only what the operator has seen. */
  readonly version: string;
  /** `responded` and `call-again` wait for a caller. A `late-response` has come after another response, or after `abandon`. */
  readonly state:
    | 'calling'
    | 'in-doubt'
    | 'call-again'
    | 'responded'
    | 'late-response'
    | 'abandoned'
    | 'completed'
    | 'unused';
  /** No process is known to finish this effect by itself. */
  readonly needsIntervention: boolean;
  /** The resolutions that apply in this state. */
  readonly actions: readonly ('response' | Extract<EffectResolution, string>)[];
  /** The last call has not reported its end. If `holder` is only paused, it may still reach the provider. */
  readonly mayStillCall: boolean;
  /** Present while `idempotentFor` lasts. Until then, a retry of the job or the next caller settles a doubt without a person. */
  readonly retryableUntilMs: number | undefined;
  readonly calls: number;
  readonly holder: string;
  /** Only the name and code of the error, because its message may contain a secret. */
  readonly error: string | undefined;
  readonly job: (JobId & { readonly state: JobState }) | undefined;
  readonly firstCalledAtMs: number;
  readonly updatedAtMs: number;
}

export interface EffectDetails extends EffectReport {
  /** The payload is removed when the effect is completed. */
  readonly payload: unknown;
  /** The saved responses that were not stored. */
  readonly responses: readonly unknown[];
  readonly result: unknown;
  /** The error that the last call threw, with its message and causes. It may contain secrets, and is erased when the effect is completed. */
  readonly errorDetail: string | undefined;
}

/**
 * `{ response }` and `call-again` decide a doubt; a further `{ response }` corrects the first until `store` has committed it.
 * After `abandon`, callers get `cancelled`, until `reopen` undoes it.
 * `acknowledge` says that a person has dealt with the late responses. No resolution erases a response.
 */
export type EffectResolution =
  | { readonly response: unknown }
  | 'call-again'
  | 'abandon'
  | 'reopen'
  | 'acknowledge';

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

/** A run is a job with the name of its schedule. Its id is its moment in ISO form. */
export interface ScheduledRunReport extends JobReport {
  /** The jobs that it has started and that are not completed. */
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
  /** A run has been due for a minute, so no process with this schedule runs. */
  readonly isLate: boolean;
  /** The newest run that was not skipped. */
  readonly last: ScheduledRunReport | undefined;
  readonly lastCompletedMs: number | undefined;
  /** The failed and in-doubt jobs that earlier runs have started. */
  readonly earlierItems: JobCounts;
}

export interface TriggerOptions extends DatabaseWaitOptions {
  /** Confirms that the work may run one more time. A failed or unfinished run is resumed all the same. */
  readonly extra?: boolean | undefined;
}

/** Errors: `not-found`. */
export interface DatabaseSchedules {
  /** Lists the schedules, with their last and next runs. */
  list(options?: DatabaseWaitOptions): Promise<DatabaseScheduleReport[]>;
  /** Lists a schedule's runs, newest first. */
  history(name: string, options?: PageOptions): Promise<ReportPage<ScheduledRunReport>>;
  /**
   * Resumes the last run if it is not completed, and retries its failed items. After a run that has ended, `extra` adds another
   * one instead. It works during a pause, too. Resolves as soon as the request is stored.
   * Errors: `conflict` if there is nothing to resume.
   */
  trigger(
    name: string,
    options?: TriggerOptions,
  ): Promise<{ readonly id: string; readonly isExtra: boolean }>;
  /** Pauses a schedule. New runs are skipped until you call `resume`, and waiting ones are held back. */
  pause(name: string, options?: DatabaseWaitOptions): Promise<void>;
  /** Resumes a paused schedule. */
  resume(name: string, options?: DatabaseWaitOptions): Promise<void>;
  /** Deletes a schedule with its runs. Errors: `conflict` while a live worker defines it. */
  remove(name: string, options?: DatabaseWaitOptions): Promise<void>;
}
