/** The settings that the guard needs on its connection. */
import { HoldfastError } from '../../model/errors.ts';
import type { SqliteConnection } from './connection.ts';

/**
 * Throws `unsupported` if the journal mode or locking mode is unsafe. This must run outside a
 * transaction, and it fails if the file is busy.
 */
export function applySettings(connection: SqliteConnection): void {
  // Fail right away if the file is locked, because waiting inside SQLite blocks the event loop.
  connection.database.exec('pragma busy_timeout = 0');
  // Without a write-ahead log, `synchronous = full` doesn't sync the journal's deletion, so a crash
  // could undo a commit. On macOS, only `fullfsync` flushes the disk's cache.
  connection.database.exec('pragma synchronous = extra; pragma fullfsync = on');
  const read = (name: string) => connection.query(`pragma main.${name}`)[0]?.[0];
  const hasFile = connection.findFile() !== undefined;
  const journal = read('journal_mode');
  if (journal === 'off' || (journal === 'memory' && hasFile)) {
    const text = `SQLite can't always roll back with \`journal_mode = ${journal}\`. Set \`pragma journal_mode = wal\`.`;
    throw new HoldfastError('unsupported', text);
  }
  if (read('locking_mode') === 'exclusive' && hasFile) {
    const text =
      'With `locking_mode = exclusive`, Holdfast would never unlock the file. Remove that pragma.';
    throw new HoldfastError('unsupported', text);
  }
}
