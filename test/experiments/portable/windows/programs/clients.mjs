/**
 * `clients.mjs BACKEND_URL DATABASE_URL`: three clients increment a PostgreSQL counter under the
 * backend's locks, and run a job.
 */
import assert from 'node:assert/strict';
import { connect } from 'holdfast';
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';

const [url, connectionString] = process.argv.slice(2);
const pool = new pg.Pool({ connectionString });
await pool.query('create table counter as select 0 as n');
const read = async (client) => (await client.query('select n from counter')).rows[0].n;
const add = async (tx) =>
  void (await tx.query('update counter set n = $1', [(await read(tx)) + 1]));

async function count() {
  const locks = await connect(url);
  const holdfast = await createHoldfast(pool, { locks });
  const old = await locks.withLock('counter', (grant) => String(grant));
  for (let i = 0; i < 20; i++) await holdfast.withLock('counter', add);
  await locks.withLock('counter', (grant) => holdfast.withFence(grant, add));
  await assert.rejects(holdfast.withFence(old, add, { lock: 'counter' }), { code: 'stale-token' });
  assert.equal(
    await holdfast.defineJob('answer', async () => 42).enqueueAndWait(undefined, { id: 'one' }),
    42,
  );
  await holdfast.close();
  await locks.close();
}

await Promise.all([count(), count(), count()]);
assert.equal(await read(pool), 63);
await pool.end();
