// Sells a seat. Each seat has its own lock, so sales of other seats do not wait.
import { connect } from 'holdfast';
import { guardPostgres } from 'holdfast/guard/postgres';
import pg from 'pg';

const seat = Number(process.argv[2] ?? 7);
const customer = process.argv[3] ?? 'ada';

await using locks = await connect(process.env.DATABASE_URL, { ttl: '3s' });
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, allowExitOnIdle: true });
pool.on('error', console.error);
const db = await guardPostgres(pool, { locks });
await db.withLock('schema', (tx) =>
  tx.query('create table if not exists sales (seat int, customer text)'),
);

const isSold = await db.withLock(`seats/${seat}`, async (tx) => {
  const { rowCount } = await tx.query('select from sales where seat = $1', [seat]);
  if (rowCount) return false;
  await tx.query('insert into sales values ($1, $2)', [seat, customer]);
  return true;
});
console.log(isSold ? `sells seat ${seat} to ${customer}` : `finds seat ${seat} taken`);
