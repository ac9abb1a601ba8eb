/** `clients.mjs ENGINE_URL DATABASE_URL`: three clients count in PostgreSQL under the engine's locks, and run a job. */
import assert from 'node:assert/strict';
import { connect } from 'holdfast';
import { guardPostgres } from 'holdfast/guard/postgres';
import pg from 'pg';

const [url, connectionString] = process.argv.slice(2);
const pool = new pg.Pool({ connectionString });
await pool.query('create table counter as select 0 as n');
const read = async (client) => (await client.query('select n from counter')).rows[0].n;
const add = async (tx) =>
  void (await tx.query('update counter set n = $1', [(await read(tx)) + 1]));

async function count() {
  const locks = await connect(url);
  const db = await guardPostgres(pool, { locks });
  const old = await locks.withLock('counter', (grant) => String(grant));
  for (let i = 0; i < 20; i++) await db.withLock('counter', add);
  await locks.withLock('counter', (grant) => db.enter(grant, add));
  await assert.rejects(db.enter(old, add, { lock: 'counter' }), { code: 'stale-token' });
  assert.equal(
    await db.defineJob('answer', async () => 42).enqueueAndWait(undefined, { id: 'one' }),
    42,
  );
  await db.close();
  await locks.close();
}

await Promise.all([count(), count(), count()]);
assert.equal(await read(pool), 63);
await pool.end();
