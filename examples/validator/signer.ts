// Signs blocks and records them in a journal. Like a general-purpose key service, it doesn't check
// block heights.
import { generateKeyPairSync, sign } from 'node:crypto';
import { appendFile, readFile } from 'node:fs/promises';
import { openWitnesses } from '@holdfast/byzantine';
import { serve } from '@hono/node-server';
import { guardHttp } from 'holdfast/guard/http';
import { Hono } from 'hono';

const port = Number(process.env.PORT ?? 8080);
const origin = `http://127.0.0.1:${port}`;
const witnesses = await openWitnesses('trial/witnesses.policy');
const guard = await guardHttp('./marks', { witnesses, origin });
// Stands in for the validator's signing key.
const { privateKey } = generateKeyPairSync('ed25519');
await appendFile('journal', '');

const app = new Hono();
app.get('/last', async (c) => {
  const work = () => readFile('journal', 'utf8');
  const journal = await guard.withFence(c.req.raw, work, { resource: 'validator', response: c });
  return c.json(Number(journal.trim().split('\n').at(-1)?.split(' ')[0]));
});
app.put('/blocks/:height/:hash', async (c) => {
  const block = `${c.req.param('height')} ${c.req.param('hash')}`;
  const work = async () => {
    const signature = sign(null, Buffer.from(block), privateKey).toString('hex');
    await appendFile('journal', `${block} ${signature}\n`, { flush: true });
    return signature;
  };
  return c.text(await guard.withFence(c.req.raw, work, { resource: 'validator', response: c }));
});

serve({ fetch: app.fetch, hostname: '127.0.0.1', port }, () => console.log(`listening on ${port}`));
