/** `worker.ts URL PROVIDER`: a billing run that waits for the provider at its third payment, until it is killed. */
import pg from 'pg';
import { guardPostgres } from '../../../packages/holdfast/src/database/postgres/index.ts';
import { connect } from '../../../packages/holdfast/src/index.ts';

const [url, provider] = process.argv.slice(2) as [string, string];
const hf = await connect(url, { holder: 'worker-1', ttl: '4s' });
const pool = new pg.Pool({ connectionString: url });
const db = await guardPostgres(pool, { hf });

const lastReceipt = await db.job('billing/2026-12', async (job) => {
  let receipt = '';
  for (let customer = (job.checkpoint ?? 0) + 1; customer <= 3; customer++) {
    receipt = await job.effect(`customer-${customer}`, {
      call: async ({ signal }) => (await fetch(`${provider}/${customer}`, { signal })).text(),
      timeLimit: '6s',
    });
    await job.commit(customer);
  }
  return receipt;
});
process.stdout.write(lastReceipt);
await db.close();
await Promise.all([hf.close(), pool.end()]);
