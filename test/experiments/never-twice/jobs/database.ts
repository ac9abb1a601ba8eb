/** A database that tests can take down, back up, and restore while its clients keep running. */
import { execFile } from 'node:child_process';
import { mkdtempSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { STORES, type StoreName } from '#support/stores/index.ts';
import type { Notes } from '#support/stores/notes.ts';
import { loadSqlite } from '#support/stores/sqlite.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { until } from './waiting.ts';

export interface Database extends Accidents {
  readonly address: string;
  /** The proof's own connection to the database, separate from the workers'. */
  readonly notes: Notes;
}

interface Accidents {
  /**
   * Crashes the server, and restarts it after `meanwhile`. On SQLite, it holds the write lock
   * instead.
   */
  outage(meanwhile: () => Promise<unknown>): Promise<void>;
  backUp(): Promise<void>;
  restore(): Promise<void>;
}

export async function startDatabase(
  { cleanup, scratch: parent }: Context,
  name: StoreName,
): Promise<Database> {
  const scratch = mkdtempSync(join(parent, name));
  const backup = join(scratch, 'backup');
  const store = await STORES[name]();
  const { address, restart } = await store.start({ cleanup, scratch });
  const notes = await store.open(address);
  cleanup(() => notes.close());
  if (!restart) return { address, notes, ...(await onFile(address, backup)) };
  return {
    address,
    notes,
    outage: restart,
    backUp: () => restart((directory) => replaceFolder(directory, backup)),
    restore: () => restart((directory) => replaceFolder(backup, directory)),
  };
}

async function replaceFolder(from: string, to: string): Promise<void> {
  await rm(to, { recursive: true, force: true });
  await promisify(execFile)('cp', ['-a', from, to]);
}

/**
 * Implements outages and restores for SQLite. Other processes have the file open, so we restore it
 * through the backup API, as the SQLite shell's `.restore` does.
 */
async function onFile(path: string, backup: string): Promise<Accidents> {
  const open = await loadSqlite('better-sqlite3');
  const copy = async (from: string, to: string): Promise<void> => {
    const source = open(from);
    // Retry until pages were copied, because the driver reports success with zero pages if the
    // target is busy.
    await until(async () => (await source.backup(to)).totalPages > 0, 'a copy of the file');
    source.close();
  };
  return {
    async outage(meanwhile) {
      const blocker = open(path, { timeout: 60_000 }).exec('begin exclusive');
      await meanwhile().finally(() => blocker.close());
    },
    backUp: () => copy(path, backup),
    restore: () => copy(backup, path),
  };
}
