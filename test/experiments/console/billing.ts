/** Workers for a billing run, and a provider that takes the third payment without answering. */
import { execFile } from 'node:child_process';
import { createServer } from 'node:http';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import pg from 'pg';
import { deferred } from '../../../packages/holdfast/src/base/deferred.ts';
import { listenAt } from '../../../packages/holdfast/src/cli/metrics-server.ts';
import { guardPostgres } from '../../../packages/holdfast/src/database/postgres/index.ts';
import type { Context } from '../../../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';

const WORKER = fileURLToPath(new URL('worker.ts', import.meta.url));

export async function startBilling({ cleanup }: Context, url: string) {
  const pool = new pg.Pool({ connectionString: url }).on('error', () => {});
  cleanup(() => pool.end());
  const db = await guardPostgres(pool);
  cleanup(() => db.close());
  let payments = 0;
  const thirdPayment = deferred<void>();
  const server = createServer((_, response) =>
    ++payments === 3 ? thirdPayment.resolve() : response.end('paid'),
  );
  cleanup(() => server.close().closeAllConnections());
  const args = [...SOURCE_FLAGS, WORKER, url, `http://${await listenAt(server)}`];
  return {
    db,
    thirdPayment: thirdPayment.promise,
    countPayments: () => payments,
    startWorker() {
      const worker = promisify(execFile)(process.execPath, args, { timeout: 60_000 });
      cleanup(() => worker.child.kill('SIGKILL'));
      return worker;
    },
  };
}
