// A service that only accepts entries from a lock holder whose certificate has a valid signature.
import { appendFile } from 'node:fs/promises';
import { openWitnesses } from '@holdfast/byzantine';
import { serve } from '@hono/node-server';
import { guardHttp } from 'holdfast/guard/http';
import { Hono } from 'hono';

const port = Number(process.env.PORT ?? 8080);

// The policy has the public threshold key. The service has no secrets and never calls a witness.
const witnesses = await openWitnesses('trial/witnesses.policy');
const guard = await guardHttp('./marks', { witnesses, origin: `http://127.0.0.1:${port}` });

const app = new Hono().post('/entries/:entry', async (c) => {
  const entry = c.req.param('entry');
  const append = () => appendFile('ledger.txt', `${entry}\n`, { flush: true });
  await guard.withFence(c.req.raw, append, { resource: 'ledger', response: c });

  // This is only here to show the size. A certificate's last part is its signature.
  const signature = Buffer.from(c.req.header('holdfast-token')!.split('.').at(-1)!, 'base64url');
  console.log(`accepts "${entry}" with a signature of ${signature.length} bytes`);
  return c.body(null, 204);
});

serve({ fetch: app.fetch, hostname: '127.0.0.1', port }, () => console.log(`listening on ${port}`));
