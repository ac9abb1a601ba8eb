/** Runs each SQLite and MongoDB client in a separate process. node:sqlite needs a newer Node.js. */
import { execFile, spawnSync } from 'node:child_process';
import { resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { startMongo } from '#support/servers/mongodb.ts';
import { buildBetterSqlite } from '#support/stores/better-sqlite3.ts';
import type { Context, Report } from '../../../../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';
import { installProgram } from '../../support/conda.ts';

const PROGRAM = fileURLToPath(new URL('store-client.ts', import.meta.url));
const SQLITE_SUITE = [
  'node_modules/vitest/vitest.mjs',
  'run',
  'suites/database/sqlite',
  '-t',
  'node:sqlite',
];
const CLIENT_MS_MAX = 600_000;

export async function proveStores({ cleanup, log }: Context): Promise<Report> {
  // A case has a time limit, which must not include the compilation.
  await buildBetterSqlite();
  const server = await startMongo();
  cleanup(() => server.stop());
  const results: Record<string, string> = {};
  const control: Record<string, string> = {};
  const newerNode = installProgram(resolve('.cache/runtimes'), 'nodejs=24', 'node');
  const suite = spawnSync(newerNode, SQLITE_SUITE, { timeout: CLIENT_MS_MAX });
  let ok = suite.status === 0;
  if (!ok) log(`${suite.stdout}${suite.stderr}`);
  results['node:sqlite, suite of all databases'] = ok ? 'passes' : 'fails';
  for (const client of ['better-sqlite3', 'node:sqlite', 'mongodb', 'Mongoose']) {
    const node = client === 'node:sqlite' ? newerNode : process.execPath;
    const args = [...SOURCE_FLAGS, PROGRAM, client, server.url];
    const { stdout } = await promisify(execFile)(node, args, { timeout: CLIENT_MS_MAX });
    const { cases, failures, lost, lostInControl } = JSON.parse(stdout);
    for (const failure of failures) log(`${client}: ${failure}`);
    results[client] = `${cases - failures.length} of ${cases} cases, updates lost: ${lost}`;
    control[client] = `updates lost: ${lostInControl}`;
    ok &&= failures.length === 0 && lost === 0 && lostInControl === 1;
  }
  return { ok, results, control };
}
