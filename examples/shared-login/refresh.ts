// Refreshes a login that several processes share.
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';

const { PROVIDER_URL = 'http://127.0.0.1:8080' } = process.env;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', (error) => console.error(error.message));
const holdfast = await createHoldfast(pool, { ttl: '3s' });
await holdfast.withLock('schema', (tx) =>
  tx.query("create table if not exists login as select 1 as version, 'first-login' as token"),
);

const [{ version, token }] = (await pool.query('select version, token from login')).rows;

class TooManyRequests extends Error {}

// Processes that read the same version use the same effect ID, so they share one call.
await holdfast.effect(
  `refresh/${version}`,
  async () => {
    // Don't pass an abort signal. Even if the response is late, it has the only valid token.
    const answer = await fetch(PROVIDER_URL, { method: 'POST', body: token });
    const next = await answer.text();
    if (answer.status === 429) throw new TooManyRequests();
    if (!answer.ok) throw new Error('The provider revoked the login.');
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
    // These errors mean that the provider didn't consume the token, so it's safe to retry.
    hadNoEffect: (error) =>
      error instanceof TooManyRequests ||
      ['ECONNREFUSED', 'ENOTFOUND', 'EAI_AGAIN'].includes(Object(error).cause?.code),
    timeout: '3s',
  },
);
console.log('has refreshed the login');

await holdfast.close();
await pool.end();
