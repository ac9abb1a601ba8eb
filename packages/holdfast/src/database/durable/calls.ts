/** The calls for work that outlives its worker, which all database guards have (docs/reference/jobs.md). */

import type { Recurrence } from '../../client/schedule/expression.ts';
import type { Schedule } from '../../client/schedule/schedule.ts';
import type { ScheduleOptions } from '../../client/schedule/scheduler.ts';
import type { Tick } from '../../client/schedule/tick.ts';
import type { PresentedGrant } from '../../guard/grants/presented-grant.ts';
import type { Duration } from '../../model/duration.ts';
import type { DurableWaitOptions, Effects, Jobs } from '../../model/work.ts';
import type { RepeatOption } from '../options.ts';

/** A value after it was stored as JSON: a `Date` has become a string. */
export type AsJson<T> = T extends { toJSON(): infer J }
  ? J
  : T extends object
    ? { [K in keyof T]: AsJson<T[K]> }
    : T;

export interface OnceOptions extends DurableWaitOptions, RepeatOption {
  /** A lock to take for the transaction. In an effect, it covers `store`, and not `call`. */
  readonly lock?: string | readonly string[] | undefined;
  /** In place of `lock`: a grant that is already held. */
  readonly grant?: PresentedGrant | undefined;
}

export interface JobRules {
  /** How often the job is repeated after failures without a new checkpoint between them. @default 3 */
  readonly retries?: number | undefined;
  /** The pause before the first retry. It doubles with each further one, up to 64 times its length. @default '1s' */
  readonly backOff?: Duration | undefined;
  /** After so long without a checkpoint, the job is reported as stalled. It keeps running. @default '15m' */
  readonly stalledAfter?: Duration | undefined;
}

export interface JobOptions extends JobRules, DurableWaitOptions {
  /** The TTL of the job's lock, whose name is the id. Default: the client's TTL. */
  readonly ttl?: Duration | undefined;
}

export interface ScheduleJobOptions
  extends JobRules,
    Omit<ScheduleOptions, keyof JobRules | 'timeLimit'> {
  readonly overlap?: 'skip' | 'one-more' | 'allow' | undefined;
}

/** One attempt of a job. */
export interface JobRun<Tx, Checkpoint = number> {
  readonly id: string;
  /** The last committed checkpoint, of this attempt or an earlier one. */
  readonly checkpoint: AsJson<Checkpoint> | undefined;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** Aborts when this attempt can commit nothing more. */
  readonly signal: AbortSignal;
  /** Commits the work and the checkpoint together. Await it before the next one. */
  commit(checkpoint: Checkpoint, work?: (tx: Tx) => unknown): Promise<void>;
  /** An effect with the id `<job.id>/<name>`. It cannot expire before the job is done, nor begin after this attempt. */
  effect<Answer, T = Answer>(
    name: string,
    options: EffectOptions<Tx, Answer, T>,
  ): Promise<AsJson<T>>;
}

export interface EffectAttempt {
  /** The same for all attempts, for providers that take an idempotency key. It has the form of a UUID. */
  readonly key: string;
  /** Aborts after `timeLimit`. */
  readonly signal: AbortSignal;
  /** Providers forget their idempotency keys, often after a day. */
  readonly firstCalledAt: Date;
}

/** `undefined` leaves the effect in doubt. */
export type EffectRecovery<Answer> = 'call-again' | { readonly answer: Answer } | undefined;

export interface EffectOptions<Tx, Answer, T = Answer> extends OnceOptions {
  /** Calls the outside, in no transaction. */
  readonly call: (attempt: EffectAttempt) => Answer | PromiseLike<Answer>;
  /** Commits once. Its result replaces the answer, and every caller gets it. Default: the answer is the result. */
  readonly store?: ((tx: Tx, answer: AsJson<Answer>) => T | PromiseLike<T>) | undefined;
  /** Asked when an attempt has no answer at its deadline. */
  readonly recover?:
    | ((
        attempt: EffectAttempt,
      ) => EffectRecovery<NoInfer<Answer>> | PromiseLike<EffectRecovery<NoInfer<Answer>>>)
    | undefined;
  /** Whether an error of `call` proves that nothing has happened. The caller then gets that error, and may try again. */
  readonly hadNoEffect?: ((error: unknown) => boolean) | undefined;
  /** The time for one `call` or `recover`. @default '30s' */
  readonly timeLimit?: Duration | undefined;
}

export interface DurableCalls<Tx> {
  /** Commits the work once for this id. Every caller gets the stored result. A failure stores nothing. */
  once<T>(
    id: string,
    work: (tx: Tx) => T | PromiseLike<T>,
    options?: OnceOptions,
  ): Promise<AsJson<T>>;
  /**
   * Runs long work with checkpoints. One caller works. The others wait, go on from the last checkpoint if it dies, and
   * get the same result. Errors: `job-failed`, `cancelled`.
   */
  job<T, Checkpoint = number>(
    id: string,
    work: (job: JobRun<Tx, Checkpoint>) => T | PromiseLike<T>,
    options?: JobOptions,
  ): Promise<AsJson<T>>;
  /** Calls the outside, and calls again only if `recover` or an operator allows it. Errors: `in-doubt`, `cancelled`. */
  effect<Answer, T = Answer>(id: string, options: EffectOptions<Tx, Answer, T>): Promise<AsJson<T>>;
  /** Like `hf.schedule`. Each tick takes effect once, also if the database restarts during it. */
  schedule(
    name: string,
    when: Recurrence,
    work: (tx: Tx, tick: Tick) => unknown,
    options?: ScheduleOptions,
  ): Schedule;
  /** Like `hf.schedule`. Each tick is a job with the id of the tick, which any replica finishes. */
  scheduleJob<Checkpoint = number>(
    name: string,
    when: Recurrence,
    work: (job: JobRun<Tx, Checkpoint>, tick: Tick) => unknown,
    options?: ScheduleJobOptions,
  ): Schedule;
  readonly jobs: Jobs;
  readonly effects: Effects;
}
