/**
 * Describes the schedules that `locks.schedule` and `holdfast cron` keep in the lock backend. This
 * module also runs in browsers.
 */

import type { Queue, StoredRecord } from '../backend/contract.ts';
import { decodeComponent } from '../base/url.ts';
import { LATE_MS_MAX } from '../client/schedule/expression.ts';
import { parseRecord, type ScheduleRecord, scheduleKey } from '../client/schedule/record.ts';

export interface LockSchedule extends ScheduleRecord {
  readonly name: string;
  /** `late` means that a run has been due or interrupted for a minute, and no replica has picked it up. */
  readonly state: 'waiting' | 'running' | 'late';
}

export type NamedRecord = Omit<LockSchedule, 'state'>;

/** Throws `corrupt` if a record is malformed. */
export function parseSchedules(records: readonly StoredRecord[], namespace: string): NamedRecord[] {
  const { length } = scheduleKey(namespace, '');
  return records.map((record) => ({
    ...parseRecord(record),
    name: decodeComponent(record.key.slice(length)),
  }));
}

/** `lock` is the queue of the schedule's lock, which tells a run in progress from an interrupted one. */
export function withState(
  record: NamedRecord,
  lock: Queue | undefined,
  nowMs: number,
): LockSchedule {
  const { lastRun, nextMs = Infinity } = record;
  const lateBeforeMs = nowMs - LATE_MS_MAX;
  if (lastRun?.state !== 'running')
    return { ...record, state: nextMs < lateBeforeMs ? 'late' : 'waiting' };
  const isHeld = lock?.holders.some(({ token }) => token === lastRun.token);
  return { ...record, state: !isHeld && lastRun.startedAtMs < lateBeforeMs ? 'late' : 'running' };
}

/** Describes the last run: `2027-01-01T03:00:00.000Z failed on web-1 after 12 ms: Error: oops`. */
export function describeLastRun({ lastRun, state: scheduleState }: LockSchedule): string {
  if (!lastRun) return 'no runs yet';
  const { scheduledAtMs, state, holder, attempt, startedAtMs, endedAtMs, error } = lastRun;
  return [
    new Date(scheduledAtMs).toISOString(),
    ` ${state === 'running' && scheduleState === 'late' ? 'interrupted' : state} on ${holder}`,
    endedAtMs === undefined ? '' : ` after ${Math.round(endedAtMs - startedAtMs)} ms`,
    attempt > 1 ? ` (attempt ${attempt})` : '',
    error ? `: ${error}` : '',
  ].join('');
}
