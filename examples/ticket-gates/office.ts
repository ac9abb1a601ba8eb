// Records which tickets have been used, and at which gate. It rejects a gate's requests once a gate
// with a newer fencing token has checked the same ticket.
import { existsSync } from 'node:fs';
import { appendFile, mkdir } from 'node:fs/promises';
import { serve } from '@hono/node-server';
import { guardHttp } from 'holdfast/guard/http';
import { Hono } from 'hono';

const port = Number(process.env.PORT ?? 8080);
const guard = await guardHttp('./marks');
await mkdir('tickets', { recursive: true });

const app = new Hono().on(['GET', 'PUT'], '/tickets/:id{[0-9]+}', async (c) => {
  const ticket = `tickets/${Number(c.req.param('id'))}`;
  const gate = await c.req.text();
  const work = async () => {
    if (c.req.method === 'PUT') await appendFile(ticket, `${gate}\n`, { flush: true });
    return existsSync(ticket) ? 'used' : 'valid';
  };
  return c.text(await guard.withFence(c.req.raw, work, { resource: ticket, response: c }));
});

serve({ fetch: app.fetch, hostname: '127.0.0.1', port }, () => console.log(`listening on ${port}`));
