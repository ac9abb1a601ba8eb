/**
 * A worker that runs one billing job per customer. Takes the database URL and the provider URL as
 * arguments.
 */
import pg from 'pg';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';

const [connectionString, provider] = process.argv.slice(2);
const pool = new pg.Pool({ connectionString });
// The console has 10 s to report a problem, so we use a short TTL and timeout, and don't retry.
const holdfast = await createHoldfast(pool, { holder: 'worker-1', ttl: '3s', log: () => {} });

const invoices = holdfast.defineJob(
  'invoice',
  async ({ customer }: { customer: string }, job) => {
    if (!(await fetch(`${provider}/address/${customer}`)).ok)
      throw new Error('the customer has no address');
    return await job.effect(
      `charge/${job.id}`,
      async ({ signal }) => (await fetch(`${provider}/charge/${customer}`, { signal })).text(),
      { timeout: '4s' },
    );
  },
  { retries: 0, concurrency: 1 },
);

holdfast.schedule('billing', '0 2 29 2 *', async (tx) => {
  const customers = (await (await fetch(`${provider}/customers`)).json()) as string[];
  await invoices.enqueueMany(
    customers.map((customer) => ({
      id: `2026-12/${customer}`,
      payload: { customer, email: 'ada@example.com' },
    })),
    { tx },
  );
});
