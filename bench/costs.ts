/**
 * Measures costs that have no baseline: an idle client's queries, scheduling delay, and package and
 * source size.
 */
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { startPostgres } from '#support/servers/postgres.ts';
import { connect } from '../packages/holdfast/src/client/client.ts';
import { TTL_MS_DEFAULT } from '../packages/holdfast/src/client/session/sessions.ts';
import type { Experiment } from '../scripts/experiment.ts';
import { pack } from '../scripts/packed.mjs';
import { quantile } from '../test/experiments/support/child.ts';

const RUNS = 15;
const IDLE_S = 10;
const INSTALLED_MB_MAX = 5;

export const experiment: Experiment = {
  about: 'measures idle query rate, scheduling delay, and package size',
  needs: { initdb: 'postgresql' },
  async run({ scratch }) {
    const install = ['install', '--silent', '--ignore-scripts', '--prefix', scratch, await pack()];
    execFileSync('npm', install);
    const installed = listFiles(join(scratch, 'node_modules'));
    await using server = await startPostgres();
    const results = {
      'idle queries/s': await measureIdleQueries(server.url),
      'schedule delay on a directory, ms': await measureScheduleDelay(join(scratch, 'locks')),
      'schedule delay on PostgreSQL, ms': await measureScheduleDelay(server.url),
      'library with dependencies, MB': Number(
        (installed.reduce((sum, path) => sum + statSync(path).size, 0) / 1e6).toFixed(2),
      ),
      'lines of code in the library': countLines('packages/holdfast/src'),
      'lines of code in the etcd package': countLines('packages/etcd/src'),
    };
    const meetsTargets =
      results['idle queries/s'] === 0 &&
      results['library with dependencies, MB'] <= INSTALLED_MB_MAX;
    return { ok: true, meetsTargets, results, control: {} };
  },
};

/**
 * Counts the lines of TypeScript, SQL, and Lua in a folder, excluding tests and testing utilities.
 */
function countLines(folder: string): number {
  return listFiles(folder)
    .filter((path) => /\.(ts|sql|lua)$/.test(path) && !/\.test\.ts$|\/testing\//.test(path))
    .reduce((sum, path) => sum + readFileSync(path, 'utf8').split('\n').length - 1, 0);
}

function listFiles(folder: string): string[] {
  return readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name));
}

/**
 * Returns an idle client's queries per second. It starts counting one TTL after the last lock, once
 * the client has closed its session.
 */
async function measureIdleQueries(connectionString: string): Promise<number> {
  let queries = 0;
  const pool = new pg.Pool({ connectionString }).on('connect', (client) => {
    client.on('drain', () => queries++);
  });
  await using locks = await connect(pool);
  await locks.withLock('idle', () => {});
  await pause(TTL_MS_DEFAULT);
  if (queries === 0) throw new Error("The lock's queries weren't counted.");
  queries = 0;
  await pause(IDLE_S * 1_000);
  return queries / IDLE_S;
}

async function measureScheduleDelay(url: string): Promise<number> {
  await using locks = await connect(url);
  const delaysMs: number[] = [];
  locks.schedule('due', { every: '1s' }, ({ scheduledAt }) =>
    delaysMs.push(Date.now() - scheduledAt.getTime()),
  );
  while (delaysMs.length < RUNS) await pause(200);
  return quantile(delaysMs, 0.5);
}
