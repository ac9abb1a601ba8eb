// A POST request enqueues an import, and a status page shows its progress. Any replica can finish
// the import.

import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { serve } from '@hono/node-server';
import { createHoldfast } from 'holdfast/postgres';
import { Hono } from 'hono';
import pg from 'pg';

const PAGES = 20;
const { PORT = '3000' } = process.env;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', (error) => console.error(error.message));
const holdfast = await createHoldfast(pool, { ttl: '3s' });
await holdfast.withLock('schema', (tx) =>
  tx.query('create table if not exists products (name text)'),
);

/** Stands in for a request to your data source. */
async function download(file: string, page: number, signal: AbortSignal): Promise<string> {
  if (page === Number(process.env.BROKEN_PAGE)) throw new Error(`page ${page} has a bad line`);
  return await sleep(300, `product ${page} of ${file}`, { signal });
}

function insert(tx: pg.PoolClient, name: string): Promise<unknown> {
  return tx.query('insert into products values ($1)', [name]);
}

const imports = holdfast.defineJob(
  'import',
  async ({ file }: { file: string }, job) => {
    for (let page = job.checkpoint; page < PAGES; page++) {
      const name = await download(file, page, job.signal);
      console.log(`has downloaded page ${page}`);
      await job.saveCheckpoint(page + 1, (tx) => insert(tx, name));
    }
  },
  { initialCheckpoint: 0 },
);

const app = new Hono();

app.get('/', (c) => c.html('<form method="post" action="/imports"><button>Import</button></form>'));

app.post('/imports', async (c) => {
  const id = randomUUID();
  await imports.enqueue({ file: 'catalog.csv' }, { id });
  return c.redirect(`/imports/${id}`, 303);
});

app.get('/imports/:id', async (c) => {
  const found = await imports.get(c.req.param('id'));
  if (!found) return c.notFound();
  if (found.state !== 'completed') c.header('refresh', '1'); // reload the page every second
  return c.text(`${found.state}: ${found.checkpoint ?? 0} of ${PAGES} pages`);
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
