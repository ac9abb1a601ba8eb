/** Runs each SQLite and MongoDB client in a separate process. */
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { startMongo } from '#support/servers/mongodb.ts';
import type { Context, Report } from '../../../../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';

const PROGRAM = fileURLToPath(new URL('store-client.ts', import.meta.url));
const CLIENT_MS_MAX = 600_000;

export async function proveStores({ cleanup, log }: Context): Promise<Report> {
  const server = await startMongo();
  cleanup(() => server.stop());
  const results: Record<string, string> = {};
  const control: Record<string, string> = {};
  let ok = true;
  for (const client of ['better-sqlite3', 'node:sqlite', 'mongodb', 'Mongoose']) {
    const args = [...SOURCE_FLAGS, PROGRAM, client, server.url];
    const { stdout } = await promisify(execFile)(process.execPath, args, {
      timeout: CLIENT_MS_MAX,
    });
    const { cases, failures, lost, lostInControl } = JSON.parse(stdout);
    for (const failure of failures) log(`${client}: ${failure}`);
    results[client] = `${cases - failures.length} of ${cases} cases, updates lost: ${lost}`;
    control[client] = `updates lost: ${lostInControl}`;
    ok &&= failures.length === 0 && lost === 0 && lostInControl === 1;
  }
  return { ok, results, control };
}
