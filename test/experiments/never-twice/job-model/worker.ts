/** Runs one search in its own process, so that a control can load Holdfast with a bug. */
import { existsSync, statfsSync } from 'node:fs';
import { registerHooks } from 'node:module';
import { Worker } from 'node:worker_threads';
import type { DatabaseName } from '../../../suites/job-model/databases.ts';
import type { SearchOptions } from '../../../suites/job-model/search.ts';
import { type BugName, patchSources } from './bugs.ts';

export interface Task extends SearchOptions {
  readonly database: DatabaseName;
  readonly bug?: BugName;
}

const MEMORY = '/dev/shm';
const MEMORY_BYTES_MIN = 4 * 2 ** 30;

const task: Task = JSON.parse(process.argv[2]!);
if (task.bug) {
  const sources = patchSources(task.bug);
  registerHooks({
    load(url, context, next) {
      const source = sources.get(url);
      return source
        ? { format: 'module-typescript', source, shortCircuit: true }
        : next(url, context);
    },
  });
}
const { startDatabase } = await import('../../../suites/job-model/databases.ts');
const { search } = await import('../../../suites/job-model/search.ts');

// Keep the database in memory if there's room. We aren't testing durability, and disk syncs would
// take most of the time.
const memory = existsSync(MEMORY) ? statfsSync(MEMORY) : undefined;
if (memory && memory.bavail * memory.bsize > MEMORY_BYTES_MIN) process.env.TMPDIR = MEMORY;

const database = await startDatabase(task.database);
const watchdog = new Worker(new URL('./watchdog.mjs', import.meta.url), { execArgv: [] });
let sequence = '';
setInterval(() => watchdog.postMessage(sequence), 1_000);
const findings = await search(database, task, (seed) => {
  sequence = `--database ${task.database} --actions 1 --seed ${seed}`;
  watchdog.postMessage(sequence);
}).finally(() => database.close());
process.send!(findings, () => process.exit(0));
