/** The calls for work that outlives its process, which all database guards have (docs/reference/jobs.md). */
import type { Recurrence } from '../client/schedule/expression.ts';
import type { PresentedGrant } from '../guard/grants/presented-grant.ts';
import type { Duration } from '../model/duration.ts';
import type {
  DatabaseWaitOptions,
  JobDetails,
  JobOperations,
  TriggerOptions,
} from '../model/work.ts';
import type { DatabaseScheduleOptions } from './ticks/options.ts';

/** A value after it was stored as JSON: a `Date` has become a string, and an array has only its elements. */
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

export interface OnceOptions<Input = unknown> extends DatabaseWaitOptions {
  /** What the request asks for, as JSON. Another input under the same id fails with `input-differs`. */
  readonly input?: Input | undefined;
  /** A lock to take for the transaction. Beside `grant`, the lock that the grant must be for. It never covers an effect's `call`. */
  readonly lock?: string | readonly string[] | undefined;
  /** A grant that this or another process holds. */
  readonly grant?: PresentedGrant | undefined;
  /** Whether the callback may run again after a rollback. Default: the guard's option of this name. */
  readonly repeat?: boolean | undefined;
}

export interface EffectCall<Input = undefined> {
  readonly input: Input;
  /** The idempotency key for the provider. It depends only on the id and the namespace, and has the form of a UUID. */
  readonly key: string;
  /** Aborts after `timeLimit`. */
  readonly signal: AbortSignal;
  readonly firstCalledAt: Date;
}

/** `undefined` leaves the effect in doubt. */
export type EffectRecovery<Answer> = 'call-again' | { readonly answer: Answer } | undefined;

export interface EffectOptions<Tx, Answer, T = Answer, Input = undefined>
  extends OnceOptions<Input> {
  /** Calls the provider, in no transaction. */
  readonly call: (call: EffectCall<Input>) => Answer | PromiseLike<Answer>;
  /** Commits once. Its result replaces the answer, and every caller gets it. Default: the answer is the result. */
  readonly store?:
    | ((tx: Tx, answer: AsJson<Answer>, input: Input) => T | PromiseLike<T>)
    | undefined;
  /** How long the provider remembers `key`. Within that time, a call without an answer is repeated promptly. */
  readonly idempotentFor?: Duration | undefined;
  /** Asked when a call has no answer at its deadline, and `idempotentFor` does not apply. */
  readonly recover?:
    | ((
        call: EffectCall<Input>,
      ) => EffectRecovery<NoInfer<Answer>> | PromiseLike<EffectRecovery<NoInfer<Answer>>>)
    | undefined;
  /** Whether an error of `call` proves that nothing has happened. The caller then gets that error, and may try again. */
  readonly hadNoEffect?: ((error: unknown) => boolean) | undefined;
  /** The time for one `call` or `recover`. @default '30s' */
  readonly timeLimit?: Duration | undefined;
}

/** One attempt of a job. */
export interface Job<Tx, Checkpoint = number> {
  readonly id: string;
  readonly orderingKey: string | undefined;
  /** The last committed checkpoint, of this attempt or an earlier one. */
  readonly checkpoint: AsJson<Checkpoint> | undefined;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** Aborts when this attempt can commit nothing more. */
  readonly signal: AbortSignal;
  /** Commits the work and the checkpoint together. At a shutdown, it then ends the attempt, and rejects with `closed`. */
  commit(checkpoint: Checkpoint, work?: (tx: Tx) => unknown): Promise<void>;
  /** Commits the work and the end of the job together. The result of the work is that of the job. */
  finish<T>(work: (tx: Tx) => T | PromiseLike<T>): Promise<AsJson<T>>;
  /**
   * Calls an external API like `db.effect`, and ties the effect to this job. The job isn't done while the effect is pending,
   * and it's parked if the handler lets an `in-doubt` error propagate. A cancelled or replaced attempt can't start the call or run `store`.
   */
  effect<Answer, T = Answer, Input = undefined>(
    id: string,
    options: EffectOptions<Tx, Answer, T, Input>,
  ): Promise<AsJson<T>>;
  /**
   * Ends this attempt and runs the job again after `delay`, from its last checkpoint. This doesn't use up a retry, and the job
   * keeps its ordering key. It always throws, and the attempt is over even if you catch the error.
   * @example if (response.status === 429) throw job.snooze('30s');
   */
  snooze(delay: Duration): never;
}

/** When a job runs, and what it waits for. If the job's ID already exists, these options have no effect. */
export interface EnqueueOptions {
  /** Runs the job no earlier than this long from now, by the database's clock. A number is in milliseconds. */
  readonly delay?: Duration | undefined;
  /** Runs the job no earlier than this time, by the database's clock. You can't combine it with `delay`. */
  readonly runAt?: Date | undefined;
  /** Jobs of this type that share a key run one at a time, in the order they were enqueued. It can be up to 512 characters long. */
  readonly orderingKey?: string | undefined;
}

export interface JobOptions {
  /** How many of these jobs this process runs at once. @default 5 */
  readonly concurrency?: number | undefined;
  /** How often the job is repeated after errors without progress between them. @default 3 */
  readonly retries?: number | undefined;
  /** The pause before the first retry. It doubles with each further one, up to an hour. @default '1s' */
  readonly backOff?: Duration | undefined;
  /** Ends an attempt after this time, as an error. Default: none. */
  readonly timeLimit?: Duration | undefined;
  /** Reports the job as stalled after this long without a commit, counted across attempts. It keeps running. @default '15m' */
  readonly stalledAfter?: Duration | undefined;
  /** Never repeats work that has begun. After an error, a crash or a shutdown, the job has failed. */
  readonly atMostOnce?: boolean | undefined;
  /**
   * Collapses waiting jobs that have the same ordering key and payload into one run. Right before a job starts, it absorbs the
   * ones that are next in line, even if they're delayed. Jobs without an ordering key aren't affected.
   */
  readonly coalesce?: boolean | undefined;
  /** With `false`, this process only runs the jobs it passes to `run` (and any that are ahead of them on an ordering key), and it can exit on its own. Default: true, except in a serverless function. */
  readonly worker?: boolean | undefined;
}

export interface CronJobOptions
  extends Omit<JobOptions, 'worker' | 'coalesce'>,
    Omit<DatabaseScheduleOptions, keyof JobOptions> {
  readonly cron: Recurrence;
}

/** The result of a call within `tx`. SQLite's transactions are synchronous, and so is such a call. */
export type InTransaction<Tx, T> = Tx extends { prepare: unknown; exec: unknown } ? T : Promise<T>;

/** The jobs of one name. */
export interface JobHandle<Tx, Input = void, Result = unknown, Checkpoint = unknown> {
  readonly name: string;
  /**
   * Stores a job, which any worker finishes. With `tx`, it commits with that transaction. Returns `false` if the id is known,
   * and then changes nothing. Errors: `invalid-argument`, `input-differs`.
   */
  start(
    id: string,
    input: Input,
    options: EnqueueOptions & { readonly tx: Tx },
  ): InTransaction<Tx, boolean>;
  start(id: string, input: Input, options?: EnqueueOptions & DatabaseWaitOptions): Promise<boolean>;
  /** Like `start`. Jobs that share an ordering key run in the order of the list. Returns how many of the IDs were new. */
  startMany(
    jobs: Iterable<readonly [id: string, input: Input, options?: EnqueueOptions]>,
    options: { readonly tx: Tx },
  ): InTransaction<Tx, number>;
  startMany(
    jobs: Iterable<readonly [id: string, input: Input, options?: EnqueueOptions]>,
    options?: DatabaseWaitOptions,
  ): Promise<number>;
  /** Starts the job, and awaits its result. `wait` and `signal` end only the wait. Errors: `job-failed`, `cancelled`, `in-doubt`. */
  run(
    id: string,
    input: Input,
    options?: EnqueueOptions & DatabaseWaitOptions,
  ): Promise<AsJson<Result>>;
  /**
   * Cancels the delayed, waiting, and running jobs with this ordering key, and returns how many there were. A job with an
   * in-doubt effect stays and keeps the key. To cancel that one, or any single job, use `db.jobs.cancel`.
   * @example await timers.cancel({ orderingKey: `cart/${cartId}` });
   */
  cancel(options: { readonly orderingKey: string } & DatabaseWaitOptions): Promise<number>;
  get(
    id: string,
    options?: DatabaseWaitOptions,
  ): Promise<JobDetails<AsJson<Result>, AsJson<Checkpoint>> | undefined>;
  /** This process takes no more of these jobs, and hands over those that run. A job must not await its own `stop`. */
  stop(): Promise<void>;
}

/** One attempt of a tick of `db.schedule`. It is no grant: for a token, take a lock. */
export interface DatabaseTick extends Pick<Job<unknown>, 'id' | 'attempt' | 'signal'> {
  /** The moment of the schedule. `id` is this moment in ISO form. */
  readonly scheduledAt: Date;
}

export interface DatabaseSchedule {
  readonly name: string;
  /** Does `db.schedules.trigger`, and awaits the result of that tick. Errors: `conflict`, and those of a job's `run`. */
  run(options?: TriggerOptions): Promise<unknown>;
  /** This process runs the tick that is due or running, and no later one. A tick must not await its own `stop`. */
  stop(): Promise<void>;
}

export interface JobCalls<Tx> extends JobOperations {
  /** Commits the work once for this id. Every caller gets the stored result. A failure stores nothing. */
  once<T>(
    id: string,
    work: (tx: Tx) => T | PromiseLike<T>,
    options?: OnceOptions,
  ): Promise<AsJson<T>>;
  /** Calls a provider, and calls again only where that is known to be safe. Errors: `in-doubt`, `cancelled`, `input-differs`. */
  effect<Answer, T = Answer, Input = undefined>(
    id: string,
    options: EffectOptions<Tx, Answer, T, Input>,
  ): Promise<AsJson<T>>;
  // This overload comes first, because the compiler takes the types of the work from the first one whose options fit.
  /** Defines a job that a cron pattern starts. */
  job<Checkpoint = number>(
    name: string,
    work: (job: Job<Tx, Checkpoint>, tick: DatabaseTick) => unknown,
    options: CronJobOptions,
  ): DatabaseSchedule;
  /** Defines the jobs of a name, and makes this process their worker. Without `work`, it only starts and reads them. */
  job<Input = void, Result = unknown, Checkpoint = number>(
    name: string,
    work?: (job: Job<Tx, Checkpoint>, input: Input) => Result,
    options?: JobOptions,
  ): JobHandle<Tx, Input, Awaited<Result>, Checkpoint>;
  /** Defines a job that a cron pattern starts, and that has one commit. */
  schedule(
    name: string,
    when: Recurrence,
    work: (tx: Tx, tick: DatabaseTick) => unknown,
    options?: DatabaseScheduleOptions,
  ): DatabaseSchedule;
}
