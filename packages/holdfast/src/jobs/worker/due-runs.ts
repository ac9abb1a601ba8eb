/** Tracks the `runDueJobs` calls that are in progress. They share the process's queues, so together they stay within `concurrency`. */
import type { RunDueJobsResult } from '../calls.ts';
import { isFailing, type JobChange } from '../job-rows.ts';
import type { TakenJob } from './endings.ts';

type Counter = Exclude<keyof RunDueJobsResult, 'hasTimedOut'>;

export interface DueRun {
  readonly counts: Record<Counter, number>;
  /** `taking` until the call stops starting jobs, then `waiting` for the running ones, and `leaving` while it stops the rest. */
  phase: 'taking' | 'waiting' | 'leaving';
}

export class DueRuns {
  readonly #runs = new Set<DueRun>();

  /** Whether every queue should take jobs, as a worker would. */
  get isTaking(): boolean {
    return this.#runs.size > 0 && [...this.#runs].some(({ phase }) => phase === 'taking');
  }

  /** Whether a call is still waiting for the running attempts. */
  get isActive(): boolean {
    return [...this.#runs].some(({ phase }) => phase !== 'leaving');
  }

  begin(): DueRun {
    const counts = { completed: 0, failed: 0, inDoubt: 0, rescheduled: 0 };
    const run: DueRun = { counts, phase: 'taking' };
    this.#runs.add(run);
    return run;
  }

  end(run: DueRun): void {
    this.#runs.delete(run);
  }

  /** Counts an attempt's outcome for the oldest call, so that overlapping calls don't count it twice. */
  count(row: TakenJob, change: JobChange): void {
    const [oldest] = this.#runs;
    const counter = oldest && chooseCounter(row, change);
    if (counter) oldest.counts[counter]++;
  }
}

function chooseCounter(row: TakenJob, change: JobChange): Counter | undefined {
  const { state, failure_handler } = change;
  if (state === 'completed' || state === 'failed') return state;
  if (state === 'in-doubt') return 'inDoubt';
  // A job that has given up isn't counted as failed until its `onFailure` handler is done.
  const isOver = state === 'cancelled' || failure_handler === 'pending' || isFailing(row);
  return isOver ? undefined : 'rescheduled';
}
