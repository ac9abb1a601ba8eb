// A client may repeat its POST at any replica. Requests with one Idempotency-Key pay once, and get the same answer.
import { once } from 'node:events';
import { serve } from '@hono/node-server';
import { HoldfastError } from 'holdfast';
import { createHoldfast } from 'holdfast/postgres';
import { Hono } from 'hono';
import pg from 'pg';

const { PORT = '3000', PROVIDER_URL = 'http://127.0.0.1:8080' } = process.env;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', console.error);
const holdfast = await createHoldfast(pool, { ttl: '3s' });
await holdfast.withLock('schema', (tx) =>
  tx.query('create table if not exists payments (id text, cents int)'),
);

async function charge(cents: number, key: string, signal: AbortSignal): Promise<string> {
  const headers = { 'idempotency-key': key };
  const answer = await fetch(PROVIDER_URL, { method: 'POST', headers, body: `${cents}`, signal });
  if (!answer.ok) throw new Error(`the provider has answered ${answer.status}`);
  return await answer.text();
}

// As a job, the payment is stored even if this process dies and the client never returns.
const payments = holdfast.defineJob('payment', (cents: number, job) =>
  job.effect(
    `payment/${job.id}`,
    ({ payload, idempotencyKey, signal }) => charge(payload, idempotencyKey, signal),
    {
      payload: cents,
      async store(tx, id, payload) {
        await tx.query('insert into payments values ($1, $2)', [id, payload]);
        return { id, cents: payload };
      },
      idempotentFor: '23h', // the provider remembers a key for a day
    },
  ),
);

const app = new Hono().post('/payments/:cents{[0-9]{1,8}}', async (c) => {
  const user = 'ada'; // from your login, so that users cannot see each other's payments
  const key = c.req.header('idempotency-key') ?? '';
  if (!/^[\w-]{1,100}$/.test(key)) return c.text('Please send an Idempotency-Key.', 400);
  try {
    const cents = Number(c.req.param('cents'));
    return c.json(
      await payments.enqueueAndWait(cents, { id: `${user}/${key}`, waitTimeout: '10s' }),
      201,
    );
  } catch (error) {
    if (!HoldfastError.is(error)) throw error;
    if (error.code === 'idempotency-conflict')
      return c.text('This key belongs to another request.', 422);
    return c.text('The payment is not confirmed. Ask again with the same key.', 503);
  }
});

const server = serve({ fetch: app.fetch, hostname: '127.0.0.1', port: Number(PORT) }, () =>
  console.log(`listens on http://127.0.0.1:${PORT}/`),
);

process.once('SIGTERM', async () => {
  // Running requests still need `holdfast`, so they get ten seconds to finish.
  await once(server.close(), 'close', { signal: AbortSignal.timeout(10_000) }).catch(() => {});
  await holdfast.close({ drain: '15s' });
  await pool.end();
});
