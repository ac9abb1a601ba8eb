/** Opens the guard for SQLite. */
import type { Recurrence } from '../../client/schedule/expression.ts';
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
  type DatabaseWithFenceOptions,
  type HoldfastOptions,
} from '../options.ts';
import type { CallbackContext } from '../transaction.ts';
import { SCHEMA, SqliteAdapter } from './adapter.ts';
import { isDatabase, type SqliteDatabase } from './connection.ts';
import type { Synchronous } from './synchronous.ts';

/** A database guard whose work is synchronous. For `job.saveCheckpoint` and `store`, that is checked only at run time. */
export interface SqliteHoldfast<D>
  extends Omit<Holdfast<D>, 'withLock' | 'withFence' | 'withIdempotencyKey' | 'schedule'> {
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
    options?: DatabaseScheduleOptions,
  ): DatabaseSchedule;
}

/**
 * Sets Holdfast up on SQLite, and creates its `holdfast_*` tables there. Each call of `open` must return a new connection, which
 * Holdfast owns and closes. Errors: `invalid-argument`, `unsupported`, `unavailable`, `backend-mismatch`.
 *
 * @example const holdfast = await createHoldfast(() => new Database('shop.db'), { locks: './locks' });
 */
export async function createHoldfast<D extends SqliteDatabase>(
  open: () => D,
  options: HoldfastOptions = {},
): Promise<SqliteHoldfast<D>> {
  checkDatabaseOptions(options, {});
  const adapter = new SqliteAdapter(openOwnConnection(open), SCHEMA);
  try {
    return forbidJoins(await openHoldfast<D>(adapterSource(adapter), options)) as SqliteHoldfast<D>;
  } catch (error) {
    adapter.close();
    throw error;
  }
}

/** Only a second call shows whether `open` makes connections, or returns that of the application. */
function openOwnConnection<D extends SqliteDatabase>(open: () => D): D {
  if (typeof open !== 'function') throw sharedError();
  const first = open();
  if (!isDatabase(first)) {
    throw new HoldfastError(
      'unsupported',
      'createHoldfast: return a Database of better-sqlite3, or a DatabaseSync of node:sqlite (Node.js 22.16 or newer)',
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
    'the guard needs a connection of its own: call createHoldfast(() => new Database(path))',
  );
}

/** The error is thrown, and not returned as a promise. The enclosing work could not await that, and would commit. */
function forbidJoins<D>(guard: Holdfast<D>): Holdfast<D> {
  const { withLock } = guard;
  guard.withLock = (names, callback, options) => {
    if (options?.tx === undefined) return withLock(names, callback, options);
    throw invalidArgument(
      'on SQLite, a call cannot join a transaction, because its synchronous work cannot wait for a lock: take all names at once, with withLock([a, b], callback)',
    );
  };
  return guard;
}
