// Every replica runs this file. On the first of the month, it enqueues one job per customer.
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';

const CUSTOMERS = ['ada', 'ben', 'eva'];
const { PROVIDER_URL = 'http://127.0.0.1:8080' } = process.env;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', (error) => console.error(error.message));
const holdfast = await createHoldfast(pool, { ttl: '3s' });
await holdfast.withLock('schema', (tx) =>
  tx.query('create table if not exists bills (month text, customer text, payment text)'),
);

async function pay(customer: string, key: string, signal: AbortSignal): Promise<string> {
  const headers = { 'idempotency-key': key };
  const answer = await fetch(PROVIDER_URL, { method: 'POST', headers, body: customer, signal });
  if (!answer.ok) throw new Error(`The provider responded with ${answer.status}.`);
  return await answer.text();
}

const invoices = holdfast.defineJob('invoice', (due: { month: string; customer: string }, job) =>
  job.effect(
    `charge/${job.id}`,
    ({ payload, idempotencyKey, signal }) => pay(payload.customer, idempotencyKey, signal),
    {
      payload: due,
      async store(tx, payment, { month, customer }) {
        await tx.query('insert into bills values ($1, $2, $3)', [month, customer, payment]);
      },
      idempotentFor: '23h', // the provider remembers a key for a day
    },
  ),
);

holdfast.schedule('billing', '0 2 1 * *', async (tx, run) => {
  const month = run.scheduledAt.toISOString().slice(0, 7);
  // Completed jobs are pruned after 30 days, but a month can be longer, so check the bills too.
  const { rows } = await tx.query('select customer from bills where month = $1', [month]);
  const unbilled = CUSTOMERS.filter((name) => !rows.some((row) => row.customer === name));
  // The ID is based on the month, so a second run in the same month doesn't enqueue duplicates.
  await invoices.enqueueMany(
    unbilled.map((customer) => ({ id: `${month}/${customer}`, payload: { month, customer } })),
    { tx },
  );
});
console.log('waits for the first of the month');

process.once('SIGTERM', async () => {
  await holdfast.close({ drain: '20s' });
  process.exit();
});
