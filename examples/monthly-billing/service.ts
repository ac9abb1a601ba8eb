// Each replica of the service runs this. On the first of the month, one of them bills all customers.
import { guardPostgres } from 'holdfast/guard/postgres';
import pg from 'pg';

const KEY_KEPT_MS = 23 * 3_600_000;
const CUSTOMERS = ['ada', 'ben', 'eva'];
const { PROVIDER_URL = 'http://127.0.0.1:8080' } = process.env;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', console.error);
const db = await guardPostgres(pool, { ttl: '3s' });
await db.withLock('schema', (tx) =>
  tx.query('create table if not exists bills (month text, customer text, payment text)'),
);

async function pay(customer: string, key: string, signal: AbortSignal): Promise<string> {
  const headers = { 'idempotency-key': key };
  const answer = await fetch(PROVIDER_URL, { method: 'POST', headers, body: customer, signal });
  if (!answer.ok) throw new Error(`the provider has answered ${answer.status}`);
  return await answer.text();
}

db.scheduleJob<string>('billing', '0 2 1 * *', async (job, tick) => {
  const month = tick.scheduledAt.toISOString().slice(0, 7);
  // The checkpoint is the last customer, not a position, because customers may join or leave during the run.
  for (const customer of CUSTOMERS.filter((name) => name > (job.checkpoint ?? ''))) {
    // Finished effects expire after 30 days. The bill stays.
    const billed = 'select from bills where month = $1 and customer = $2';
    if ((await pool.query(billed, [month, customer])).rowCount) continue;
    console.log(`bills ${customer} for ${month}`);
    // The id names the month, because a run by hand is a tick of its own, and must not bill again.
    await db.effect(`bill/${month}/${customer}`, {
      call: ({ key, signal }) => pay(customer, key, signal),
      async store(tx, payment) {
        await tx.query('insert into bills values ($1, $2, $3)', [month, customer, payment]);
      },
      // While the provider remembers the key, it charges only once.
      recover: ({ firstCalledAt }) =>
        Date.now() - firstCalledAt.getTime() < KEY_KEPT_MS ? 'call-again' : undefined,
      timeLimit: '3s',
    });
    await job.commit(customer);
  }
});
console.log('waits for the first of the month');

process.once('SIGTERM', async () => {
  await db.close({ drain: '20s' });
  await pool.end();
});
