/**
 * Sets up billing workers and a payment provider. The provider is missing some addresses, and
 * accepts the last payment without responding.
 */
import { spawn } from 'node:child_process';
import { createServer } from 'node:http';
import { fileURLToPath } from 'node:url';
import pg from 'pg';
import { listenAt } from '../../../../packages/holdfast/src/cli/address.ts';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';

const WORKER = fileURLToPath(new URL('worker.ts', import.meta.url));

/** Enough customers to fill more than one page of the console, with realistically long IDs. */
export const CUSTOMERS = Array.from(
  { length: 120 },
  (_, at) => `customer-7f3a9c1e-52b4-4d0a-9e61-${String(at).padStart(12, '0')}`,
);

export async function startBilling({ cleanup }: Context, url: string) {
  const pool = new pg.Pool({ connectionString: url }).on('error', () => {});
  cleanup(() => pool.end());
  const holdfast = await createHoldfast(pool);
  cleanup(() => holdfast.close());
  const payments: string[] = [];
  const withoutAddress = new Set(CUSTOMERS.slice(0, 5));
  const lastPayment = Promise.withResolvers<string>();
  const server = createServer(({ url = '' }, response) => {
    const [, kind, customer = ''] = url.split('/');
    if (kind === 'customers') response.end(JSON.stringify(CUSTOMERS));
    else if (kind === 'address') response.writeHead(withoutAddress.has(customer) ? 404 : 200).end();
    else if (payments.push(customer) === CUSTOMERS.length - 5) lastPayment.resolve(customer);
    else response.end('paid');
  });
  cleanup(() => server.close().closeAllConnections());
  const args = [...SOURCE_FLAGS, WORKER, url, `http://${await listenAt(server)}`];
  return {
    holdfast,
    payments,
    lastPayment: lastPayment.promise,
    addAddresses: () => withoutAddress.clear(),
    startWorker() {
      const worker = spawn(process.execPath, args, { stdio: 'inherit' });
      cleanup(() => worker.kill('SIGKILL'));
      return worker;
    },
  };
}
