/**
 * Everything that the users of Holdfast observed during one sequence: their calls, their handlers,
 * the rows that they committed, and the requests that a provider received.
 *
 * Times are in simulated milliseconds. Events in the same millisecond get increasing fractions, so
 * comparing two times always tells which event came first.
 */

/** The options that a process was deployed with. Durations are in milliseconds. */
export interface Settings {
  readonly retention: number;
  /** If this is undefined, the `retries` option isn't passed at all. */
  readonly retries: number | undefined;
  readonly backoff: number;
  readonly concurrency: number;
  readonly timeout: number | undefined;
  readonly atMostOnce: boolean;
  /** Only applies to `sync` jobs. */
  readonly coalesce: boolean;
  readonly hasOnFailure: boolean;
  /** How many of the two workers run in the background. The rest have `worker: false`. */
  readonly backgroundWorkers: number;
}

/**
 * A call takes effect sometime between `began` and `ended`. If its outcome is unknown, that could
 * be any time later.
 */
export interface RecordedCall<T = unknown> {
  readonly began: number;
  readonly settings: Settings;
  /** Identifies the process that made the call. */
  readonly process?: object;
  ended: number;
  /** When the call settled, even if its outcome is unknown. */
  returned?: number;
  status: 'pending' | 'resolved' | 'rejected' | 'unknown';
  value?: T;
  /** The error's code, or its message if it doesn't have one. */
  code?: string;
}

type EffectStyle = 'plain' | 'idempotent' | 'recover';
type Reply = 'responds' | 'declines' | 'fails' | 'responds late' | 'is down';

export interface EffectPlan {
  readonly style: EffectStyle;
  readonly hasStore: boolean;
  /**
   * How the provider handles the effect's first request. It responds to all later requests, except
   * that `is down` fails several in a row.
   */
  readonly reply: Reply;
}

/**
 * One step of a scripted handler. A step that throws or snoozes only does so the first time the job
 * reaches it.
 */
export type Step = 'checkpoint' | 'throw' | 'give up' | 'snooze' | 'sleep' | EffectPlan;

/** What a job's handler does. */
export interface Script {
  readonly steps: readonly Step[];
  readonly end: 'complete' | 'return' | 'always throw';
  /** Whether each attempt ignores the job's checkpoint. */
  readonly startsOver: boolean;
  /** What `onFailure` does after its write. */
  readonly onFailure: 'returns' | 'throws once' | 'keeps throwing';
}

export interface Enqueue extends RecordedCall {
  /**
   * False if the call said that it didn't create the job. It's undefined if the call didn't say.
   */
  created?: boolean | undefined;
}

/**
 * A job, identified by its type, ID, and payload. One `Job` only covers several runs if it's
 * enqueued again after being pruned.
 */
export interface Job {
  readonly label: string;
  readonly name: 'task' | 'sync';
  /** Undefined until `enqueue` returns the ID that it generated. */
  id: string | undefined;
  readonly payload: string;
  readonly orderingKey?: string | undefined;
  readonly uniqueKey?: string | undefined;
  readonly delay?: number | undefined;
  readonly runAt?: number | undefined;
  readonly script: Script;
  /** The scheduled run that enqueued it. */
  readonly run?: string;
  readonly enqueues: Enqueue[];
  /** The `enqueueAndWait` calls, which are in `enqueues` too. */
  readonly waits: RecordedCall[];
  /** Maps each call in `enqueues` that was deduplicated to the other job's ID that it returned. */
  readonly duplicates: Map<RecordedCall, string>;
  readonly attempts: Attempt[];
  readonly failureCalls: FailureCall[];
  readonly reports: Report[];
}

/** One call to a job's `onFailure` handler. */
interface FailureCall {
  readonly at: number;
  readonly effectsInDoubt: readonly string[];
}

export interface Attempt {
  readonly label: string;
  readonly number: number;
  readonly began: number;
  readonly settings: Settings;
  readonly process: object;
  /** When the handler returned or threw, or its signal aborted. */
  stopped?: number;
  /** When the handler returned or called `complete`. */
  finished?: number;
  /**
   * When the handler threw or timed out. Only a `planned` error is sure to come from the script.
   */
  error?: { readonly at: number; readonly kind: 'planned' | 'fatal' | 'other' };
  snoozedUntil?: number;
  /** The completion times of the effects that this attempt was the first to start. */
  readonly newEffects: number[];
  /** Whether the attempt ran an effect that may not have been completed yet. */
  hasUsedEffect?: boolean;
}

/** What both `jobs.get` and `jobs.list` say about a job. */
export interface Status {
  readonly state: string;
  readonly failureHandler: string | undefined;
  readonly effect: string | undefined;
}

export interface Listed extends Status {
  readonly name: string;
  readonly id: string;
  readonly uniqueKey: string | undefined;
  readonly dueAtMs: number | undefined;
}

/** What `jobs.get` said about a job's ID. */
type Report = RecordedCall<
  | (Status & {
      readonly payload: unknown;
      readonly attempts: number;
      readonly result: unknown;
      readonly coalescedInto: string | undefined;
    })
  | undefined
>;

/** A row that user code wrote through `tx`. */
export type Write = { committed?: number; isAcknowledged?: boolean; readonly label: string } & (
  | JobWrite
  | { readonly kind: 'failure'; readonly job: Job; readonly call: FailureCall }
  | { readonly kind: 'run failure'; readonly id: string }
  | { readonly kind: 'store'; readonly effect: Effect; readonly response: unknown }
  | { readonly kind: 'key'; readonly key: string; readonly call: RecordedCall }
  | { readonly kind: 'run'; readonly id: string; readonly scheduledAt: number }
  | { readonly kind: 'enqueue' }
);

export interface JobWrite {
  readonly kind: 'job';
  readonly job: Job;
  readonly attempt: Attempt;
  /** The checkpoint before and after this commit. */
  readonly from: number;
  readonly to: number | 'completed';
}

export interface Effect extends EffectPlan {
  readonly id: string;
  readonly job: Job | undefined;
  readonly calls: RecordedCall[];
  readonly requests: { readonly at: number; readonly key: string; readonly isDeclined: boolean }[];
  /** The responses from the provider, `recover`, and operators. */
  readonly responses: { readonly at: number; readonly value: string }[];
  /** When `recover` or an operator allowed another request. */
  readonly permissions: number[];
}

/** An operator's call. `covers` says whether it was aimed at a job. */
export interface Operation {
  readonly kind:
    | 'retry'
    | 'restart'
    | 'retryFailed'
    | 'cancel'
    | 'cancelKey'
    | 'cancelFailed'
    | 'abandon'
    | 'resolve'
    | 'trigger'
    | 'pause'
    | 'resume';
  readonly call: RecordedCall;
  readonly covers: (job: Job) => boolean;
  /** Whether the call passed `force` or `includeOrdered`. */
  readonly isForced?: boolean;
  /** The failed jobs that the operator had listed just before. */
  readonly listed?: { readonly began: number; readonly ids: readonly string[] };
}

export interface DueRun {
  readonly call: RecordedCall<{ readonly hasTimedOut: boolean }>;
  readonly timeoutMs: number;
  /** Whether the process also runs jobs in the background. */
  readonly isWorker: boolean;
}

export interface Trouble {
  readonly from: number;
  until: number;
  /** Whether the fault paused a process. */
  readonly isPause?: boolean;
}

export class History {
  /** The settings of every process that has handlers. */
  readonly deployments: Settings[] = [];
  readonly jobs: Job[] = [];
  readonly effects: Effect[] = [];
  readonly operations: Operation[] = [];
  readonly keyCalls: { readonly key: string; readonly call: RecordedCall }[] = [];
  readonly calls: (RecordedCall & { readonly label: string })[] = [];
  /** The `runDueJobs` calls. */
  readonly dueRuns: DueRun[] = [];
  /** The `jobs.list` calls. Each one shows all jobs at one moment. */
  readonly listings: {
    readonly began: number;
    readonly ended: number;
    readonly items: readonly Listed[];
  }[] = [];
  readonly writes: Write[] = [];
  /** The periods in which a fault, a deployment, or a pause may have interrupted something. */
  readonly troubles: Trouble[] = [];
  /** A readable log of the events, for failure reports. */
  readonly lines: string[] = [];
  /** The IDs of the jobs that were listed as failed once everything had settled. */
  failedAtEnd: readonly string[] | undefined;
  readonly #clock: { readonly nowMs: number };
  #last = 0;

  constructor(clock: { readonly nowMs: number }) {
    this.#clock = clock;
  }

  now(): number {
    this.#last = Math.max(this.#clock.nowMs, this.#last + 1 / 1_024);
    return this.#last;
  }

  /** Returns the time of the event. */
  note(text: string): number {
    this.lines.push(`${(this.#clock.nowMs / 1_000).toFixed(3).padStart(12)}  ${text}`);
    return this.now();
  }
}
