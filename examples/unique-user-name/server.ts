// Assigns each username to one account, no matter which server handles the sign-up.
import { mkdir, writeFile } from 'node:fs/promises';
import { serve } from '@hono/node-server';
import { connect, HoldfastError } from 'holdfast';
import { Hono } from 'hono';

const port = Number(process.env.PORT ?? 8080);
const locks = await connect(process.env.HOLDFAST_URL ?? './locks');
await mkdir('accounts', { recursive: true });

const app = new Hono().put('/accounts/:account{[a-z0-9-]+}/name/:name{[a-z]+}', async (c) => {
  const { account, name } = c.req.param();
  try {
    await locks.unique(`users/${name}`).claim(account, { waitTimeout: '3s' });
    await writeFile(`accounts/${account}`, name); // stands in for your users table
    return c.text('is yours');
  } catch (error) {
    if (HoldfastError.is(error, 'already-exists')) return c.text('is taken', 409);
    // The request may have reached the backend, but it's safe for the same account to retry.
    if (HoldfastError.is(error, 'unavailable')) return c.text('has to wait', 503);
    throw error;
  }
});

serve({ fetch: app.fetch, hostname: '127.0.0.1', port }, () => console.log(`listening on ${port}`));
