// Sells a seat in three steps: reserve it, take the payment, and confirm the sale. One lock covers
// the whole checkout, but no transaction stays open while the customer pays.
import { HoldfastError } from 'holdfast';
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';
import { charge, refund } from './payments.ts';

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, allowExitOnIdle: true });
pool.on('error', (error) => console.error(error.message));
await using holdfast = await createHoldfast(pool, { ttl: '3s' });
await holdfast.withLock('schema', (tx) =>
  tx.query('create table if not exists sales (seat int, customer text)'),
);

async function checkOut(seat: number, customer: string): Promise<void> {
  // The lock is the reservation. If this process crashes or freezes, the lock expires, and the next
  // customer gets it with a higher fencing token.
  await using grant = await holdfast.locks.acquire(`seats/${seat}`);

  // This transaction also records our token, so from now on, the database rejects older ones.
  const { rowCount } = await holdfast.withFence(grant, (tx) =>
    tx.query('select from sales where seat = $1', [seat]),
  );
  if (rowCount) return console.log(`finds seat ${seat} taken`);
  console.log(`reserves seat ${seat} for ${customer} with fencing token ${grant.token}`);
  const reservation = grant.toString();

  const payment = await charge(customer);
  try {
    await confirm(seat, customer, reservation);
    console.log(`sells seat ${seat} to ${customer}`);
  } catch (error) {
    // Only refund if the sale definitely didn't commit. After any other error, it might have.
    if (!HoldfastError.is(error) || error.outcome !== 'rejected') throw error;
    console.log(`can't sell seat ${seat} to ${customer}. ${error.message}`);
    await refund(payment);
  }
}

// The reservation is a string that contains the fencing token, so this step could also run in
// another service. The database checks that token in the same transaction as the sale.
async function confirm(seat: number, customer: string, reservation: string): Promise<void> {
  const lock = `seats/${seat}`;
  const sell = (tx: pg.PoolClient) =>
    tx.query('insert into sales values ($1, $2)', [seat, customer]);
  await holdfast.withFence(reservation, sell, { lock });
}

await checkOut(Number(process.argv[2] ?? 7), process.argv[3] ?? 'ada');
