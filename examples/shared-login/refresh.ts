// Refreshes a login that several processes share.
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';

const { PROVIDER_URL = 'http://127.0.0.1:8080' } = process.env;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', console.error);
const holdfast = await createHoldfast(pool, { ttl: '3s' });
await holdfast.withLock('schema', (tx) =>
  tx.query("create table if not exists login as select 1 as version, 'first-login' as token"),
);

const [{ version, token }] = (await pool.query('select version, token from login')).rows;

class TooManyRequests extends Error {}

// All processes that have read this version share one call.
await holdfast.effect(
  `refresh/${version}`,
  async () => {
    // The request gets no signal, because even a late answer has the only valid token.
    const answer = await fetch(PROVIDER_URL, { method: 'POST', body: token });
    const next = await answer.text();
    if (answer.status === 429) throw new TooManyRequests();
    if (!answer.ok) throw new Error('the provider has ended the login');
    return next;
  },
  {
    payload: null,
    async store(tx, next) {
      await tx.query('update login set token = $1, version = version + 1 where version = $2', [
        next,
        version,
      ]);
    },
    // After these errors, the provider has not used the token, so the next process may try again.
    hadNoEffect: (error) =>
      error instanceof TooManyRequests ||
      ['ECONNREFUSED', 'ENOTFOUND', 'EAI_AGAIN'].includes(Object(error).cause?.code),
    timeout: '3s',
  },
);
console.log('has refreshed the login');

await holdfast.close();
await pool.end();
