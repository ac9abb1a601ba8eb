/** The second argument of `onFailure`, for jobs and for scheduled runs. */

/** What an `onFailure` handler learns about the job or the scheduled run that failed. @beta */
export interface Failure {
  readonly id: string;
  /** How the last attempt ended. It's `interrupted` if a job with `atMostOnce` was stopped, for example by a shutdown. */
  readonly reason: 'error' | 'timeout' | 'crash' | 'interrupted';
  /** A summary of the last error. It's a string because the handler may run in a different process than the attempt that failed. */
  readonly error: string;
  /** The full message of that error, including its causes. It may contain query parameters. */
  readonly errorDetail: string | undefined;
  /** The IDs of the job's effects whose calls may or may not have happened. */
  readonly effectsInDoubt: readonly string[];
  /** Aborts once the handler can no longer commit. */
  readonly signal: AbortSignal;
}

/** @beta */
export interface JobFailure<Payload> extends Failure {
  readonly payload: Payload;
}

/** @beta */
export interface ScheduledRunFailure extends Failure {
  readonly scheduledAt: Date;
}
