/** Opens the guard for SQLite. */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { adapterSource } from '../adapter/dialect.ts';
import { type DatabaseGuard, openGuard } from '../guard.ts';
import { checkDatabaseOptions, type DatabaseGuardOptions } from '../options.ts';
import { SqliteAdapter } from './adapter.ts';
import { Connection, isDatabase, type SqliteDatabase } from './connection.ts';

/** The guards of one file count as one pool, so that a nested call fails instead of waiting for its caller. */
const pools = new Map<string | Connection, Set<Connection>>();

/**
 * Guards an SQLite database, and creates the table `holdfast_marks` in it. `open` must return a new connection, which the
 * guard owns and closes. On a shared one, the statements of other tasks would fall into the guard's transactions.
 * Errors: `invalid-argument`, `unsupported`, `unavailable`.
 */
export async function guardSqlite<D extends SqliteDatabase>(
  open: () => D,
  options: DatabaseGuardOptions = {},
): Promise<DatabaseGuard<D>> {
  checkDatabaseOptions(options, {});
  const connection = openConnection(open);
  const file = connection.findFile() ?? connection;
  const pool = pools.get(file) ?? new Set();
  pools.set(file, pool.add(connection));
  const disconnect = (): void => {
    if (!pool.delete(connection)) return;
    if (pool.size === 0) pools.delete(file);
    connection.database.close();
  };
  try {
    connection.database.exec('pragma busy_timeout = 0');
    const adapter = Object.assign(new SqliteAdapter<D>(connection, pool), { close: disconnect });
    return await openGuard(adapterSource(adapter), options);
  } catch (error) {
    disconnect();
    throw error;
  }
}

function openConnection(open: () => unknown): Connection {
  if (typeof open !== 'function') {
    throw invalidArgument(
      'the guard needs a connection of its own: call guardSqlite(() => new Database(path))',
    );
  }
  const database = open();
  if (isDatabase(database)) return new Connection(database);
  throw new HoldfastError(
    'unsupported',
    'guardSqlite: return a Database of better-sqlite3, or a DatabaseSync of node:sqlite (Node.js 22.16 or newer)',
  );
}
