/** Gives the schedules and ticks of an engine and of a database one form. Pure, also for browsers. */

import {
  describeAttempts,
  type ScheduleStatus,
  type StoredSchedule,
  statusOf,
} from '../client/schedule/records.ts';
import type { TickReport } from '../client/schedule/state.ts';
import type { DatabaseScheduleReport, JobCounts, TickJobReport } from '../model/work.ts';
import { describeCause, describeCounts, describeState } from './advice.ts';

export const SCHEDULE_STORES = ['engine', 'database'] as const;
export type ScheduleStore = (typeof SCHEDULE_STORES)[number];

export interface ScheduleRow extends Pick<ScheduleStatus, 'name' | 'cron' | 'timeZone' | 'state'> {
  readonly store: ScheduleStore;
  readonly nextMs: number | undefined;
  readonly lastDoneMs: number | undefined;
  /** What became of the latest work, such as `done; items: 5 failed`. */
  readonly latest: string;
  readonly hasFailures: boolean;
  /** Whether a run would resume the last tick. Otherwise it needs an extra one. */
  readonly isResumable: boolean;
}

export interface TickRow {
  /** The moment in ISO form, or a period of skipped ticks. */
  readonly id: string;
  /** An `open` tick of an engine runs, or waits for a process or a retry. */
  readonly state: TickJobReport['state'] | 'stalled' | 'open';
  readonly tookMs?: number | undefined;
  readonly holder?: string | undefined;
  readonly notes: string;
  /** The jobs that a tick in a database has started and that are not done. */
  readonly items?: JobCounts;
}

export function fromEngineSchedule(schedule: StoredSchedule, wallMs: number): ScheduleRow {
  const { name, cron, timeZone, state, open } = statusOf(schedule, wallMs);
  const { nextMs, doneMs, recent = '' } = schedule.state;
  const failures = recent.replaceAll('+', '').length;
  const latest = joinNotes(
    recent && (failures > 0 ? `${failures} of ${recent.length} failed` : `${recent.length} done`),
    open.length > (state === 'running' ? 1 : 0) && `${open.length} open`,
  );
  return {
    store: 'engine',
    name,
    cron,
    timeZone,
    state,
    nextMs,
    lastDoneMs: doneMs,
    latest,
    hasFailures: failures > 0,
    isResumable: false,
  };
}

export function fromDatabaseSchedule({
  isPaused,
  isLate,
  last,
  earlierItems,
  ...schedule
}: DatabaseScheduleReport): ScheduleRow {
  const activity = last?.state === 'running' ? 'running' : 'waiting';
  const earlier = describeCounts(earlierItems);
  return {
    store: 'database',
    ...schedule,
    state: isPaused ? 'paused' : isLate ? 'late' : activity,
    latest: joinNotes(
      last && describeState(last),
      last && describeSnooze(last),
      last && describeItems(last),
      earlier && `items of earlier ticks: ${earlier}`,
    ),
    isResumable: last !== undefined && isResumable(last),
    hasFailures: (['failed', 'parked'] as const).some(
      (state) => last?.state === state || last?.items[state] || earlierItems[state],
    ),
  };
}

/** Resuming a run doesn't touch its cancelled or delayed jobs, so they don't count as something to resume. */
export function isResumable({ state, items }: TickJobReport): boolean {
  return (
    state !== 'done' || Object.keys(items).some((one) => one !== 'cancelled' && one !== 'delayed')
  );
}

export function fromEngineTick(report: TickReport): TickRow {
  const { atMs, untilMs, state, startedMs, endedMs, by } = report;
  return {
    id: [atMs, untilMs]
      .flatMap((ms) => (ms === undefined ? [] : new Date(ms).toJSON()))
      .join(' to '),
    state,
    tookMs: startedMs === undefined || endedMs === undefined ? undefined : endedMs - startedMs,
    holder: by,
    notes: describeAttempts(report),
  };
}

export function fromDatabaseTick(tick: TickJobReport): TickRow {
  const { id, state, startedAtMs, updatedAtMs, attempts, holder, items } = tick;
  const hasEnded = startedAtMs !== undefined && (state === 'done' || state === 'failed');
  return {
    id,
    state: describeState(tick),
    tookMs: hasEnded ? updatedAtMs - startedAtMs : undefined,
    holder,
    notes: joinNotes(
      describeSnooze(tick),
      describeItems(tick),
      attempts > 1 && `${attempts} attempts`,
      describeCause(tick),
    ),
    items,
  };
}

function describeSnooze({ state, dueAtMs }: TickJobReport): string | false {
  return state === 'delayed' && `snoozed until ${new Date(dueAtMs!).toJSON()}`;
}

function describeItems({ items }: TickJobReport): string {
  const counts = describeCounts(items);
  return counts && `items: ${counts}`;
}

function joinNotes(...notes: readonly (string | false | undefined)[]): string {
  return notes.filter(Boolean).join('; ');
}
