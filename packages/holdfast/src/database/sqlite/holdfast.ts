/** `createHoldfast` for SQLite. */
import type { TryResult } from '../../client/primitives/lockable.ts';
import type { Recurrence } from '../../client/schedule/expression.ts';
import { isServerless } from '../../client/serverless.ts';
import type { PresentedGrant } from '../../guard/grants/presented-grant.ts';
import type {
  AsJson,
  DatabaseSchedule,
  DatabaseScheduledRun,
  IdempotencyOptions,
} from '../../jobs/calls.ts';
import type { DatabaseScheduleOptions } from '../../jobs/schedules/options.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkPeer } from '../../peer.ts';
import { adapterSource } from '../adapter/dialect.ts';
import { type Holdfast, openHoldfast } from '../holdfast.ts';
import {
  checkDatabaseOptions,
  type DatabaseLockOptions,
  type DatabaseTryLockOptions,
  type DatabaseWithFenceOptions,
  type HoldfastOptions,
} from '../options.ts';
import type { CallbackContext } from '../transaction.ts';
import { SCHEMA, SqliteAdapter } from './adapter.ts';
import { isDatabase, isReadOnly, type SqliteDatabase } from './connection.ts';
import type { Synchronous } from './synchronous.ts';

/**
 * Holdfast on SQLite, where callbacks that get a `tx` must be synchronous. For `job.saveCheckpoint`
 * and an effect's `store`, that's only checked at runtime.
 */
export interface SqliteHoldfast<D>
  extends Omit<
    Holdfast<D>,
    'withLock' | 'tryWithLock' | 'withFence' | 'withIdempotencyKey' | 'schedule'
  > {
  /**
   * Runs the callback in a transaction while holding a lock. Commits if it returns, and rolls back if it throws. On SQLite, the
   * callback must be synchronous.
   *
   * @example await holdfast.withLock('seats/7', (tx) => book(tx, 7));
   */
  withLock<T>(
    names: string | readonly string[],
    callback: (tx: D, context: CallbackContext) => Synchronous<T>,
    options?: Omit<DatabaseLockOptions<D>, 'tx'>,
  ): Promise<T>;
  /** Like `withLock`, but skips the callback if the lock is busy. */
  tryWithLock<T>(
    names: string | readonly string[],
    callback: (tx: D, context: CallbackContext) => Synchronous<T>,
    options?: Omit<DatabaseTryLockOptions<D>, 'tx'>,
  ): Promise<TryResult<T>>;
  /**
   * Runs the callback in a transaction that only commits if the grant's fencing token is still the newest one. On SQLite, the
   * callback must be synchronous.
   */
  withFence<T>(
    grant: PresentedGrant,
    callback: (tx: D, context: CallbackContext) => Synchronous<T>,
    options?: DatabaseWithFenceOptions,
  ): Promise<T>;
  /**
   * Runs the callback in a transaction that commits at most once for this key. Later callers get the stored result. On SQLite,
   * the callback must be synchronous.
   */
  withIdempotencyKey<T>(
    key: string,
    callback: (tx: D) => Synchronous<T>,
    options?: IdempotencyOptions,
  ): Promise<AsJson<T>>;
  /**
   * Runs the callback in a transaction on a cron schedule, and commits each run exactly once. On SQLite, the callback must be
   * synchronous.
   */
  schedule<T>(
    name: string,
    when: Recurrence,
    callback: (tx: D, run: DatabaseScheduledRun) => Synchronous<T>,
    options?: DatabaseScheduleOptions<D>,
  ): DatabaseSchedule;
}

/**
 * Sets up Holdfast on SQLite, and creates its `holdfast_*` tables. Each call to `open` must return
 * a new connection, which Holdfast owns and closes.
 *
 * Unless you set `locks`, the locks are kept in a directory next to the file, such as
 * `shop.db-locks`, and work across the processes on this machine. You don't have to back it up.
 *
 * Throws `invalid-argument` if `open` reuses a connection, `unsupported` if Holdfast can't work
 * with the driver or its settings, `storage-failed` if the database is read-only, and
 * `unavailable` if it can't be accessed. Throws `backend-mismatch` if the database already uses a
 * different lock backend.
 *
 * @example const holdfast = await createHoldfast(() => new Database('shop.db'));
 */
export async function createHoldfast<D extends SqliteDatabase>(
  open: () => D,
  options: HoldfastOptions = {},
): Promise<SqliteHoldfast<D>> {
  checkDatabaseOptions(options, {});
  const adapter = new SqliteAdapter(openOwnConnection(open), SCHEMA, {
    isServerless: isServerless(options),
  });
  try {
    return forbidJoins(await openHoldfast<D>(adapterSource(adapter), options)) as SqliteHoldfast<D>;
  } catch (error) {
    adapter.close();
    const { cause } = Object(error);
    if (!isReadOnly(cause)) throw error;
    const text = "SQLite can't write to the database. Make both the file and its folder writable.";
    throw new HoldfastError('storage-failed', text, { cause });
  }
}

/**
 * Calls `open` twice, which is the only way to tell whether it creates connections or returns the
 * application's.
 */
function openOwnConnection<D extends SqliteDatabase>(open: () => D): D {
  if (typeof open !== 'function') throw sharedError();
  const first = open();
  if (!isDatabase(first)) {
    throw new HoldfastError(
      'unsupported',
      'The function passed to createHoldfast() must return a Database from better-sqlite3, or a DatabaseSync from node:sqlite.',
    );
  }
  if ('inTransaction' in first) checkPeer('better-sqlite3');
  const second = open();
  if (second === first) throw sharedError();
  first.close();
  return second;
}

function sharedError(): HoldfastError {
  return invalidArgument(
    'Holdfast needs its own SQLite connection. Pass a function that opens a new one, as in createHoldfast(() => new Database(path)).',
  );
}

/**
 * Makes `withLock` and `tryWithLock` throw synchronously if they're given `tx`. The outer callback couldn't await a
 * rejected promise, so it would go ahead and commit.
 */
function forbidJoins<D>(guard: Holdfast<D>): Holdfast<D> {
  const { withLock, tryWithLock } = guard;
  guard.withLock = (names, callback, options) => withLock(names, callback, rejectTx(options));
  guard.tryWithLock = (names, callback, options) => tryWithLock(names, callback, rejectTx(options));
  return guard;
}

function rejectTx<Options extends { readonly tx?: unknown } | undefined>(
  options: Options,
): Options {
  if (options?.tx === undefined) return options;
  throw invalidArgument(
    "On SQLite, a nested call can't join a transaction, because a synchronous callback can't wait for a lock. Take all the locks at once with withLock([a, b], callback).",
  );
}
