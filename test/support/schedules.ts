/**
 * `locks.schedule` has no manual runs, so tests make a run overdue and let the schedule catch up on
 * it.
 */
import { transact } from '../../packages/holdfast/src/client/primitives/transact.ts';
import { scheduleKey } from '../../packages/holdfast/src/client/schedule/record.ts';
import type {
  LastRun,
  LockClient,
  Schedule,
  ScheduledRun,
  ScheduleOptions,
} from '../../packages/holdfast/src/index.ts';
import type { LockSchedule } from '../../packages/holdfast/src/operator/lock-schedules.ts';
import { listSchedules } from '../../packages/holdfast/src/operator/schedules.ts';
import { findStores } from '../../packages/holdfast/src/operator/stores.ts';
import { eventually } from './waiting.ts';

export const YEARLY = '0 0 1 1 *';
const PATIENCE_MS = 120_000;

/** Call this before you define the schedule, because a sleeping replica doesn't read the record. */
export async function makeOverdue(
  locks: LockClient,
  name: string,
  cron = YEARLY,
  timeZone = 'UTC',
): Promise<void> {
  const record = JSON.stringify({ cron, timeZone, nextMs: 1_000 });
  await transact(locks.context, (tx) => tx.put(scheduleKey('', name), record));
}

export async function waitForResult(schedule: Schedule): Promise<LastRun> {
  const hasEnded = async () => (await schedule.lastRun())?.endedAt !== undefined;
  await eventually(hasEnded, `the result of ${schedule.name}`, PATIENCE_MS);
  return (await schedule.lastRun())!;
}

/** Defines a yearly schedule, lets it run once, and stops it. */
export async function runOnce(
  locks: LockClient,
  name: string,
  callback: (run: ScheduledRun) => unknown = () => {},
  options?: ScheduleOptions,
): Promise<LastRun> {
  await makeOverdue(locks, name, YEARLY, options?.timeZone);
  const schedule = locks.schedule(name, YEARLY, callback, options);
  return await waitForResult(schedule).finally(schedule.stop);
}

export async function listLockSchedules(locks: LockClient): Promise<readonly LockSchedule[]> {
  return (await listSchedules(findStores(locks))).lockSchedules;
}

/** Waits until a schedule that was just defined has stored its record. */
export function waitUntilStored(locks: LockClient, name: string): Promise<void> {
  const isStored = async () => (await listLockSchedules(locks)).some((one) => one.name === name);
  return eventually(isStored, `the schedule ${name}`, PATIENCE_MS);
}
