// Each replica of the service runs this. On the first of the month, one of them bills all customers.
import { connect } from 'holdfast';
import { guardPostgres } from 'holdfast/guard/postgres';
import pg from 'pg';

const CUSTOMERS = ['ada', 'ben', 'eva'];

const hf = await connect(process.env.DATABASE_URL, { ttl: '3s' });
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', console.error);
const db = await guardPostgres(pool, { hf });
await db.withLock('schema', (tx) =>
  tx.query('create table if not exists bills (month text, customer text)'),
);

db.schedule(
  'billing',
  '0 2 1 * *',
  async (tx, tick) => {
    const month = tick.scheduledAt.toISOString().slice(0, 7);
    // A run by hand is a tick of its own, and must not bill the month again.
    const { rowCount } = await tx.query('select from bills where month = $1', [month]);
    if (rowCount) return console.log(`finds ${month} billed`);
    console.log(`bills ${month}, attempt ${tick.attempt}`);
    for (const customer of CUSTOMERS) {
      await tx.query('insert into bills values ($1, $2)', [month, customer]);
    }
  },
  { timeZone: 'UTC' },
);
console.log('waits for the first of the month');

process.once('SIGTERM', async () => {
  await hf.close({ drain: '20s' });
  await pool.end();
});
