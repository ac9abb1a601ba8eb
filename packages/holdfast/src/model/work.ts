/** What operators see of jobs and effects, and what they can do. None of these calls needs the engine. */
import type { Duration } from './duration.ts';

/** A list of this length may be incomplete. */
export const REPORTS_MAX = 200;

export interface DurableWaitOptions {
  /** How long to wait for the database, and for another caller with the same id. */
  readonly wait?: Duration | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface JobReport {
  readonly id: string;
  /** A job is `stalled` if it has no live worker, or has had no checkpoint for `stalledAfter`. */
  readonly state: 'running' | 'stalled' | 'failed' | 'cancelled' | 'done';
  readonly checkpoint: unknown;
  readonly commits: number;
  /** The worker that has entered last. */
  readonly holder: string | undefined;
  readonly attempt: number;
  readonly lastError: string | undefined;
  /** The time of the last checkpoint or change of state. */
  readonly updatedAtMs: number;
}

export interface Jobs {
  /** Running, stalled and failed jobs, and then the newest others. At most 200. */
  list(options?: DurableWaitOptions): Promise<JobReport[]>;
  /** The job commits nothing more, and its callers get `cancelled`. Errors: `not-found`; `conflict` if it is done. */
  cancel(id: string, options?: DurableWaitOptions): Promise<void>;
  /** Ends the present attempt, and lets the next caller go on from the checkpoint. Errors: as for `cancel`. */
  restart(id: string, options?: DurableWaitOptions): Promise<void>;
}

export interface EffectReport {
  readonly id: string;
  /** The idempotency key that `call` has got. */
  readonly key: string;
  /** `answered` and `call-again` wait for the next caller. `late-answer` is closed, and has an answer that was not used. */
  readonly state: 'calling' | 'in-doubt' | 'call-again' | 'answered' | 'late-answer';
  readonly attempts: number;
  readonly holder: string | undefined;
  /** Only the name and code of the error, because its message may contain a secret. */
  readonly lastError: string | undefined;
  readonly firstCalledAtMs: number;
  readonly deadlineAtMs: number;
  readonly updatedAtMs: number;
}

/** After `abandon`, callers get `cancelled`. For a `late-answer`, it only discards the unused answers. */
export type EffectResolution = 'call-again' | 'abandon' | { readonly answer: unknown };

export interface ResolveEffectOptions extends DurableWaitOptions {
  /** The `attempts` of the report on which the decision rests. After a further attempt, the call fails with `conflict`. */
  readonly attempts?: number | undefined;
}

export interface Effects {
  /** The open effects, without their answers. At most 200. */
  list(options?: DurableWaitOptions): Promise<EffectReport[]>;
  /** Decides an effect in doubt. `abandon` applies in every listed state but `calling`. Errors: `not-found`, `conflict`. */
  resolve(id: string, resolution: EffectResolution, options?: ResolveEffectOptions): Promise<void>;
  /** The answers that have arrived after another answer, or after `abandon`. */
  lateAnswers(id: string, options?: DurableWaitOptions): Promise<unknown[]>;
}
