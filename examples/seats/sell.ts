// Sells a seat. Each seat has its own lock, so sales of different seats don't block each other.
import { connect } from 'holdfast';
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';

const seat = Number(process.argv[2] ?? 7);
const customer = process.argv[3] ?? 'ada';

await using locks = await connect(process.env.DATABASE_URL, { ttl: '3s' });
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, allowExitOnIdle: true });
pool.on('error', (error) => console.error(error.message));
const holdfast = await createHoldfast(pool, { locks });
await holdfast.withLock('schema', (tx) =>
  tx.query('create table if not exists sales (seat int, customer text)'),
);

const isSold = await holdfast.withLock(`seats/${seat}`, async (tx) => {
  const { rowCount } = await tx.query('select from sales where seat = $1', [seat]);
  if (rowCount) return false;
  await tx.query('insert into sales values ($1, $2)', [seat, customer]);
  return true;
});
console.log(isSold ? `sells seat ${seat} to ${customer}` : `finds seat ${seat} taken`);
