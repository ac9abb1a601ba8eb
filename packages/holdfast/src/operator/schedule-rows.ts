/** How the console and the CLI show the schedules in a database, and their runs. It also runs in browsers. */
import {
  type DatabaseScheduleReport,
  isResumable,
  type JobCounts,
  type ScheduledRunReport,
} from '../model/jobs.ts';
import {
  describeCause,
  describeCounts,
  describeHandler,
  describeState,
  type ShownState,
} from './advice.ts';

export const RUN_GAVE_UP =
  "The last run has given up, and its onFailure handler hasn't committed yet. You can resume the run once it's marked as failed.";

export interface ScheduleRow extends Pick<DatabaseScheduleReport, 'name' | 'cron' | 'timeZone'> {
  readonly state: 'waiting' | 'running' | 'paused' | 'late';
  readonly nextMs: number | undefined;
  readonly lastCompletedMs: number | undefined;
  /** A summary of the latest run, such as `completed; jobs: 5 failed`. */
  readonly latest: string;
  readonly hasFailures: boolean;
  /**
   * Whether triggering the schedule would resume its last run, as opposed to requiring an extra
   * run.
   */
  readonly isResumable: boolean;
  /** Whether the last run is waiting for its `onFailure` handler. The schedule can't be triggered until that's done. */
  readonly hasGivenUp: boolean;
}

export interface RunRow {
  /** The scheduled time as an ISO string. */
  readonly id: string;
  readonly state: ShownState;
  readonly tookMs?: number | undefined;
  readonly holder?: string | undefined;
  readonly notes: string;
  /** Counts of the jobs that this run enqueued and that haven't completed. */
  readonly items: JobCounts;
}

export function fromDatabaseSchedule({
  isPaused,
  isLate,
  last,
  earlierItems,
  ...schedule
}: DatabaseScheduleReport): ScheduleRow {
  const activity = last?.state === 'running' ? 'running' : 'waiting';
  const hasGivenUp = last?.failureHandler === 'pending';
  const earlier = describeCounts(earlierItems);
  return {
    ...schedule,
    state: isPaused ? 'paused' : isLate ? 'late' : activity,
    latest: joinNotes(
      last && describeState(last),
      last && describeHandler(last),
      last && describeSnooze(last),
      last && describeItems(last),
      earlier && `jobs from earlier runs: ${earlier}`,
    ),
    isResumable: last !== undefined && isResumable(last),
    hasGivenUp,
    hasFailures:
      hasGivenUp ||
      (['failed', 'in-doubt'] as const).some(
        (state) => last?.state === state || last?.items[state] || earlierItems[state],
      ),
  };
}

export function fromDatabaseRun(run: ScheduledRunReport): RunRow {
  const { id, state, startedAtMs, updatedAtMs, attempts, holder, items } = run;
  const hasEnded = startedAtMs !== undefined && (state === 'completed' || state === 'failed');
  return {
    id,
    state: describeState(run),
    // Once `onFailure` has run, the start and end times describe that handler instead of the run.
    tookMs: hasEnded && !run.failureHandler ? updatedAtMs - startedAtMs : undefined,
    holder,
    notes: joinNotes(
      describeSnooze(run),
      describeItems(run),
      attempts > 1 && `${attempts} attempts`,
      describeCause(run),
      describeHandler(run),
    ),
    items,
  };
}

function describeSnooze(run: ScheduledRunReport): string | false {
  return (
    describeState(run) !== 'gave-up' &&
    run.state === 'delayed' &&
    `snoozed until ${new Date(run.dueAtMs!).toJSON()}`
  );
}

function describeItems({ items }: ScheduledRunReport): string {
  const counts = describeCounts(items);
  return counts && `jobs: ${counts}`;
}

function joinNotes(...notes: readonly (string | false | undefined)[]): string {
  return notes.filter(Boolean).join('; ');
}
