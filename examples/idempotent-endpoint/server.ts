// Clients can retry a POST against any replica. Requests with the same Idempotency-Key are charged
// once and get the same response.
import { once } from 'node:events';
import { serve } from '@hono/node-server';
import { HoldfastError } from 'holdfast';
import { createHoldfast } from 'holdfast/postgres';
import { Hono } from 'hono';
import pg from 'pg';

const { PORT = '3000', PROVIDER_URL = 'http://127.0.0.1:8080' } = process.env;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', (error) => console.error(error.message));
const holdfast = await createHoldfast(pool, { ttl: '3s' });
await holdfast.withLock('schema', (tx) =>
  tx.query('create table if not exists payments (id text, cents int)'),
);

async function charge(cents: number, key: string, signal: AbortSignal): Promise<string> {
  const headers = { 'idempotency-key': key };
  const answer = await fetch(PROVIDER_URL, { method: 'POST', headers, body: `${cents}`, signal });
  if (!answer.ok) throw new Error(`The provider responded with ${answer.status}.`);
  return await answer.text();
}

// Using a job ensures that the payment is saved even if this process crashes and the client never
// retries.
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
  const user = 'ada'; // use the logged-in user, so users can't see each other's payments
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
      return c.text('This key was already used for a different request.', 422);
    return c.text("The payment hasn't been confirmed. Retry with the same key.", 503);
  }
});

const server = serve({ fetch: app.fetch, hostname: '127.0.0.1', port: Number(PORT) }, () =>
  console.log(`listening on http://127.0.0.1:${PORT}/`),
);

process.once('SIGTERM', async () => {
  // In-flight requests still need `holdfast`, so give them ten seconds to finish first.
  await once(server.close(), 'close', { signal: AbortSignal.timeout(10_000) }).catch(() => {});
  await holdfast.close({ drain: '15s' });
  process.exit();
});
