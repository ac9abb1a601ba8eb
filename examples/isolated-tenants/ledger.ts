// One tenant's ledger. It only accepts an entry that comes with a current grant from that tenant.
import { serve } from '@hono/node-server';
import { HoldfastError } from 'holdfast';
import { createHoldfast } from 'holdfast/postgres';
import { Hono } from 'hono';
import pg from 'pg';

const port = Number(process.env.PORT ?? 8080);
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', (error) => console.error(error.message));
const holdfast = await createHoldfast(pool);

// The first lock also ties the guard to this database's own lock backend.
await holdfast.withLock('schema', (tx) =>
  tx.query('create table if not exists ledger (entry text)'),
);

const app = new Hono().post('/:lock{import|scheduler}', async (c) => {
  const grant = c.req.header('holdfast-token') ?? '';
  const entry = await c.req.text();
  try {
    await holdfast.withFence(grant, (tx) => tx.query('insert into ledger values ($1)', [entry]), {
      lock: c.req.param('lock'),
    });
    return c.text('accepted');
  } catch (error) {
    if (HoldfastError.is(error) && error.outcome === 'rejected') return c.text(error.code, 409);
    throw error;
  }
});

serve({ fetch: app.fetch, hostname: '127.0.0.1', port }, () => console.log(`listening on ${port}`));
