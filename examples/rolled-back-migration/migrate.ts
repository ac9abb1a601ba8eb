// Migrates two services' databases to cents, or back to euros. Both must use the same unit.
import { connect } from 'holdfast';
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';

const STEPS = {
  cents: 'alter table price rename euros to cents; update price set cents = cents * 100',
  euros: 'alter table price rename cents to euros; update price set euros = euros / 100',
};
const unit = process.argv[2] === 'euros' ? 'euros' : 'cents';
const { ORDERS_URL, BILLING_URL } = process.env;
if (!ORDERS_URL || !BILLING_URL)
  throw new Error('Set ORDERS_URL and BILLING_URL to two databases.');

await using locks = await connect(ORDERS_URL, { ttl: '3s' });
const services = { orders: await open(ORDERS_URL), billing: await open(BILLING_URL) };

await locks.election('migration').run(
  async (leadership) => {
    for (const [service, holdfast] of Object.entries(services)) {
      await holdfast.withFence(leadership, async (tx) => {
        const { fields } = await tx.query('select * from price limit 0');
        if (fields[0]?.name !== unit) await tx.query(STEPS[unit]);
      });
      console.log(`${service} counts in ${unit}`);
    }
  },
  // Fence off earlier leaders in every database before running the first step.
  { guards: Object.values(services) },
);

async function open(connectionString: string) {
  const pool = new pg.Pool({ connectionString, allowExitOnIdle: true });
  pool.on('error', (error) => console.error(error.message));
  await pool.query('create table if not exists price as select 20 as euros');
  return await createHoldfast(pool, { lock: 'migration' });
}
