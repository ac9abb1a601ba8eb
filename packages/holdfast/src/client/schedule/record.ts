/** The one record that the lock backend keeps for each schedule. The console and the view `holdfast.lock_schedules` read it too. */

import type { StoredRecord } from '../../backend/contract.ts';
import { isFlatObject, parseObject } from '../../base/text.ts';
import { HoldfastError } from '../../model/errors.ts';
import { reservedKey } from '../../model/names.ts';
import type { Token } from '../../model/token.ts';
import type { Expression } from './expression.ts';

/** If replicas disagree about the expression, the record has the one from the replica that started last. */
export interface ScheduleRecord extends Expression {
  /** When the next run is due. Absent if the expression never matches again. */
  readonly nextMs?: number | undefined;
  /** When replicas with a different expression are next due to run, if there are still any. */
  readonly otherNextMs?: number | undefined;
  readonly lastRun?: StoredRun | undefined;
  /** When a run last completed. */
  readonly lastCompletedMs?: number | undefined;
}

export interface StoredRun {
  readonly scheduledAtMs: number;
  /** A run that's `running` while nobody holds the lock was interrupted. */
  readonly state: 'running' | 'completed' | 'failed';
  readonly attempt: number;
  readonly token: Token;
  readonly holder: string;
  /** Stored with the run, so that replicas that don't set `atMostOnce` won't rerun it either. */
  readonly atMostOnce: boolean;
  readonly startedAtMs: number;
  readonly endedAtMs?: number | undefined;
  readonly error?: string | undefined;
}

/** Returns a schedule's record key. With an empty name, that's the prefix of all schedules. */
export function scheduleKey(namespace: string, name: string): string {
  return namespace + reservedKey('schedule', name);
}

export function runId(name: string, scheduledAtMs: number): string {
  return `${name}/${new Date(scheduledAtMs).toISOString()}`;
}

const RECORD_LENGTH_MAX = 65_536;

/** Throws `corrupt` if the value isn't a valid schedule record. */
export function parseRecord({ key, value }: StoredRecord): ScheduleRecord {
  const record = value.length > RECORD_LENGTH_MAX ? undefined : parseObject(value);
  if (record && isWellFormed(record)) return record as unknown as ScheduleRecord;
  const text = `"${key}" isn't a valid schedule record. Delete it with holdfast cron rm.`;
  throw new HoldfastError('corrupt', text);
}

/**
 * Checks every field that the console shows, because on a shared backend, any user could have
 * written the record.
 */
function isWellFormed({ lastRun, ...record }: Partial<ScheduleRecord>): boolean {
  const isText = (value: unknown) => typeof value === 'string';
  const isTime = (value: unknown) => typeof value === 'number' && Math.abs(value) <= 8.64e15;
  const { cron, timeZone, nextMs = 0, otherNextMs = 0, lastCompletedMs = 0 } = record;
  if (!isFlatObject(record) || ![cron, timeZone].every(isText)) return false;
  if (![nextMs, otherNextMs, lastCompletedMs].every(isTime)) return false;
  return (
    lastRun === undefined ||
    (isFlatObject(lastRun) &&
      Number.isInteger(lastRun.attempt) &&
      [lastRun.state, lastRun.holder, lastRun.error ?? ''].every(isText) &&
      [lastRun.scheduledAtMs, lastRun.startedAtMs, lastRun.endedAtMs ?? 0].every(isTime))
  );
}
