/** What has no peer to compare with: an idle client, the delay of a tick, and the size of the package and its sources. */
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { connect } from '../packages/holdfast/src/client/client.ts';
import { TTL_MS_DEFAULT } from '../packages/holdfast/src/client/session/sessions.ts';
import type { Experiment } from '../scripts/experiment.ts';
import { installPacked } from '../scripts/packed.mjs';
import { quantile } from '../test/experiments/support/child.ts';
import { startPostgres } from '../test/support/servers/postgres.ts';

const TICKS = 15;
const IDLE_S = 10;

export const experiment: Experiment = {
  about: 'queries of an idle client, the delay of a tick, and the size of the package',
  needs: { initdb: 'postgresql-15' },
  async run({ scratch }) {
    await installPacked(scratch);
    const packed = listFiles(join(scratch, 'node_modules/holdfast'));
    const sources = listFiles('src').filter(
      (path) => !/\.test\.ts$|\/gen\/|^src\/testing\//.test(path),
    );
    const countLines = (pattern: RegExp): number =>
      sources
        .filter((path) => pattern.test(path))
        .reduce((sum, path) => sum + readFileSync(path, 'utf8').split('\n').length - 1, 0);
    await using server = await startPostgres();
    const results = {
      'idle queries/s': await measureIdleQueries(server.url),
      'tick delay on a directory, ms': await measureTickDelay(join(scratch, 'locks')),
      'tick delay on PostgreSQL, ms': await measureTickDelay(server.url),
      'package, MB': Number(
        (packed.reduce((sum, path) => sum + statSync(path).size, 0) / 1e6).toFixed(2),
      ),
      'package, files': packed.length,
      'lines of TypeScript, SQL and Lua': countLines(/\.(ts|sql|lua)$/),
    };
    return { ok: true, results, control: {} };
  },
};

function listFiles(folder: string): string[] {
  return readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name));
}

/** Begins one TTL after the last lock, when the client has ended its session. */
async function measureIdleQueries(connectionString: string): Promise<number> {
  let queries = 0;
  const pool = new pg.Pool({ connectionString }).on('connect', (client) => {
    client.on('drain', () => queries++);
  });
  await using hf = await connect(pool);
  await hf.lock('idle').run(() => {});
  await pause(TTL_MS_DEFAULT);
  if (queries === 0) throw new Error('the queries of the lock were not counted');
  queries = 0;
  await pause(IDLE_S * 1_000);
  return queries / IDLE_S;
}

async function measureTickDelay(url: string): Promise<number> {
  await using hf = await connect(url);
  const delaysMs: number[] = [];
  hf.schedule('due', { every: '1s' }, ({ scheduledAt }) =>
    delaysMs.push(Date.now() - scheduledAt.getTime()),
  );
  while (delaysMs.length < TICKS) await pause(200);
  return quantile(delaysMs, 0.5);
}
