/** Lists and controls schedules for the console and the CLI. Only those in a database have a history and controls. */
import { parseObject } from '../base/text.ts';
import { readProperty } from '../base/thrown.ts';
import type { LockClient } from '../client/client.ts';
import { withLimits } from '../client/limits.ts';
import { type Transaction, transact } from '../client/primitives/transact.ts';
import { scheduleKey } from '../client/schedule/record.ts';
import { errorMessage, HoldfastError } from '../model/errors.ts';
import type { JobOperations } from '../model/job-operations.ts';
import type { DatabaseScheduleReport, DatabaseWaitOptions, TriggerOptions } from '../model/jobs.ts';
import { type LockSchedule, parseSchedules, withState } from './lock-schedules.ts';
import { describeBulkRetry, type Outcome } from './repairs.ts';
import {
  fromDatabaseRun,
  fromDatabaseSchedule,
  RUN_GAVE_UP,
  type RunRow,
  type ScheduleRow,
} from './schedule-rows.ts';
import { readWithin, type Stores } from './stores.ts';

const WAIT_MS = 10_000;
const LIMITS = { waitTimeout: WAIT_MS };
const RECORDS_MAX = 5_000;

export interface ScheduleList {
  /** The schedules in the database. */
  readonly schedules: readonly ScheduleRow[];
  readonly lockSchedules: readonly LockSchedule[];
  /** What could not be read. */
  readonly gaps: readonly string[];
}

export interface RunOutcome extends Outcome {
  readonly id: string;
  readonly isExtra: boolean;
}

export interface ScheduleControl {
  /** Returns runs, newest first. */
  history(limit: number): Promise<RunRow[]>;
  /** Makes a run due. Throws `conflict` if that would start an extra run and `extra` is false. */
  run(options: Pick<TriggerOptions, 'extra' | 'includeOrdered'>): Promise<RunOutcome>;
  change(action: 'pause' | 'resume' | 'remove'): Promise<void>;
}

/** Reports an unreadable store as a gap, or throws if there's nothing else to show. */
export async function listSchedules(stores: Stores): Promise<ScheduleList> {
  const gaps: string[] = [];
  const errors: unknown[] = [];
  const read = <T>(store: string, list: (limits: DatabaseWaitOptions) => Promise<T>) =>
    readWithin(stores, WAIT_MS, list).catch((error) => {
      errors.push(error);
      gaps.push(`the ${store} couldn't be read: ${errorMessage(error)}`);
    });
  const [locks, database] = await Promise.all([
    read('backend', (limits) =>
      stores.findClient().then((locks) => locks && listLockSchedules(locks, limits)),
    ),
    read('database', async (limits) => (await stores.findDatabase())?.schedules.list(limits)),
  ]);
  if (!locks && !database && errors.length > 0) throw errors[0];
  const lockSchedules = locks ? locks.schedules : [];
  if (locks?.hasMore)
    gaps.push(`only the first ${lockSchedules.length} schedules in the backend were read`);
  return { schedules: (database || []).map(fromDatabaseSchedule), lockSchedules, gaps };
}

function listLockSchedules({ context }: LockClient, limits: DatabaseWaitOptions) {
  const { namespace, reader, clock } = context;
  return withLimits(context, limits, async (signal) => {
    const query = { prefix: scheduleKey(namespace, ''), limit: RECORDS_MAX };
    const { items, hasMore } = await reader.records(query, signal);
    const schedules = parseSchedules(items, namespace).map(async (record) => {
      const isRunning = record.lastRun?.state === 'running';
      const lock = isRunning ? await reader.queue(namespace + record.name, signal) : undefined;
      return withState(record, lock, clock.wall());
    });
    return { schedules: await Promise.all(schedules), hasMore };
  });
}

/**
 * Deletes a schedule's record from the lock backend. Throws `not-found` if it doesn't exist, or
 * `conflict` if a run is in progress.
 */
export async function removeLockSchedule(stores: Stores, name: string): Promise<void> {
  const locks = await readWithin(stores, WAIT_MS, () => stores.findClient());
  const missing = `There's no schedule "${name}" in this namespace. If your application uses a different one, set \`namespace\`.`;
  if (!locks) throw new HoldfastError('not-found', missing);
  const key = scheduleKey('', name);
  const remove = async (tx: Transaction) => {
    const record = await tx.get(key);
    if (!record) throw new HoldfastError('not-found', missing);
    // Without its record, a run in progress couldn't be taken over, and might start a second time.
    const { holder } = await locks.inspect(name, LIMITS);
    if (holder && readProperty(parseObject(record.value)?.lastRun, 'state') === 'running')
      throw new HoldfastError(
        'conflict',
        `"${name}" is running. Remove it after the run has finished.`,
      );
    tx.delete(key);
  };
  await transact(locks.context, remove, LIMITS);
}

/** Finds a schedule in the database. Throws `not-found` if it doesn't exist. */
export async function findSchedule(stores: Stores, name: string): Promise<ScheduleControl> {
  const control = await readWithin(stores, WAIT_MS, async (limits) => {
    const database = await stores.findDatabase();
    const schedule = (await database?.schedules.list(limits))?.find((one) => one.name === name);
    return schedule && toControl(database!, schedule);
  });
  if (control) return control;
  throw new HoldfastError(
    'not-found',
    `There's no schedule "${name}" in a database. Schedules from locks.schedule and holdfast cron only record their last run, which holdfast cron ls shows. If you defined it with holdfast.schedule, check the database URL and \`namespace\`.`,
  );
}

function toControl(
  { schedules }: JobOperations,
  { name, last }: DatabaseScheduleReport,
): ScheduleControl {
  return {
    history: async (limit) =>
      (await schedules.history(name, { ...LIMITS, limit })).items.map(fromDatabaseRun),
    async run(options) {
      if (last?.failureHandler === 'pending') throw new HoldfastError('conflict', RUN_GAVE_UP);
      const { id, isExtra, ...counts } = await schedules.trigger(name, { ...LIMITS, ...options });
      if (isExtra) return { id, isExtra, text: `The extra run ${id} is due now.` };
      const retry = describeBulkRetry(counts);
      const text = `Resumed the run ${id}, without adding another run. ${retry.text}`;
      return { id, isExtra, ...retry, text };
    },
    change: (action) => schedules[action](name, LIMITS),
  };
}
