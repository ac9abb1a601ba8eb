/** What `client.schedule` returns. `runner.ts` implements it. */
import type { WaitOptions } from '../recipes/call/interruption.ts';
import type { TickReport } from './state.ts';

/** A schedule of this process. */
export interface Schedule {
  readonly name: string;
  /**
   * Runs a tick now, in any process with this schedule. Resolves with the report when it has ended. Do not await it in the
   * job itself. Errors: `job-failed`. A time limit ends the wait, but not the tick.
   */
  run(options?: WaitOptions): Promise<TickReport>;
  /** Adds the ticks of a period that never started. See `Schedules.backfill`. */
  backfill(from: Date, until: Date, options?: WaitOptions): Promise<Date[]>;
  /**
   * Starts no further tick in this process, except those that it has asked for with `run`. Resolves when all of these have
   * started, and the running attempts have ended. Another process repeats those that have failed.
   */
  stop(): Promise<void>;
}
