// Every replica registers the same schedule, and each scheduled run's row is committed exactly once.
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';

const replica = process.argv[2] ?? 'red';

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', (error) => console.error(error.message));
const holdfast = await createHoldfast(pool, { ttl: '3s' });

// There's deliberately no unique index, so a duplicate run would show up as a second row.
await holdfast.withLock('schema', (tx) =>
  tx.query('create table if not exists payouts (scheduled_at timestamptz, replica text)'),
);

holdfast.schedule('payouts', '*/2 * * * * *', async (tx, { scheduledAt }) => {
  console.log(`starts the run for ${scheduledAt.toISOString()}`);
  await tx.query('insert into payouts values ($1, $2)', [scheduledAt, replica]);
});

async function shutDown(): Promise<void> {
  await holdfast.close({ drain: '20s' });
  process.exit();
}
process.once('SIGINT', shutDown).once('SIGTERM', shutDown);
