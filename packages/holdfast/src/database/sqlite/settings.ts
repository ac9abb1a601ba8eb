/** The settings that the guard needs on its connection. */
import { HoldfastError } from '../../model/errors.ts';
import type { Connection } from './connection.ts';

/** Runs outside a transaction, and fails if the file is busy. Errors: `unsupported`. */
export function applySettings(connection: Connection): void {
  // SQLite's own wait for a lock would block the event loop.
  connection.database.exec('pragma busy_timeout = 0');
  // Without a write-ahead log, `full` does not sync the removal of the journal, so a crash could undo a commit.
  // On macOS, only `fullfsync` empties the cache of the disk.
  connection.database.exec('pragma synchronous = extra; pragma fullfsync = on');
  const read = (name: string) => connection.query(`pragma main.${name}`)[0]?.[0];
  const hasFile = connection.findFile() !== undefined;
  const journal = read('journal_mode');
  if (journal === 'off' || (journal === 'memory' && hasFile)) {
    const text = `with \`journal_mode = ${journal}\`, SQLite cannot always roll back: set \`pragma journal_mode = wal\``;
    throw new HoldfastError('unsupported', text);
  }
  if (read('locking_mode') === 'exclusive' && hasFile) {
    const text =
      'with `locking_mode = exclusive`, the guard would never unlock the file: remove that pragma';
    throw new HoldfastError('unsupported', text);
  }
}
