// Stores a shopping list. This service never contacts the lock backend. It just remembers the
// highest fencing token that it has seen.
import { appendFile, open, readFile, rename, writeFile } from 'node:fs/promises';
import { serve } from '@hono/node-server';
import { guardHttp } from 'holdfast/guard/http';
import { Hono } from 'hono';

const port = Number(process.env.PORT ?? 8080);
const guard = await guardHttp('./marks');
await appendFile('list.txt', '');

const app = new Hono().on(['GET', 'PUT'], '/list', async (c) => {
  const body = await c.req.text();
  const work = async () => {
    if (c.req.method === 'PUT') {
      // Write to a temporary file and rename it, so a crash can't leave the list empty.
      const next = `list.${crypto.randomUUID()}`;
      await writeFile(next, body, { flush: true });
      await rename(next, 'list.txt');
      await using folder = await open('.');
      await folder.sync();
    }
    return await readFile('list.txt', 'utf8');
  };
  return c.text(await guard.withFence(c.req.raw, work, { resource: 'list', response: c }));
});

serve({ fetch: app.fetch, hostname: '127.0.0.1', port }, () => console.log(`listening on ${port}`));
