/**
 * The classic example of fencing tokens. Two clients change one file of a storage service under a lock.
 * Client 1 reads, and is paused right before its write. Its lease expires; client 2 gets a higher token,
 * reads and writes. Then client 1 resumes, and its write reaches the storage.
 *
 * No check in client 1 can prevent this, because the pause comes after the check. The storage can: each
 * request carries its token, and the storage refuses tokens below the highest that it has seen. Reads
 * carry it too, or client 1 could still write between the read and the write of client 2.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { guardedService, guardHttp, problemOf } from '../src/guard/http/index.ts';
import type { Grant } from '../src/index.ts';
import { listen } from '../test/support/listening.ts';
import { pausingFetch } from './support/pausing-fetch.ts';
import {
  isWorker,
  openAuthority,
  outcomeOf,
  overtake,
  runWorker,
  Worker,
} from './support/worker.ts';

const FILE = 'shopping-list';

export const story: Story = {
  about:
    'a paused client writes to a storage with an old token: refused, or it overwrites an update',
  async run(context) {
    const authority = await openAuthority(context);
    const clients = await Worker.startAll(
      context,
      import.meta.url,
      authority,
      'client-1',
      'client-2',
    );
    const results = await runOnce(context, clients, true);
    const control = await runOnce(context, clients, false);
    const ok = results['updates lost'] === 0 && results['late writes refused'] === 1;
    return { ok: ok && control['updates lost'] === 1, results, control };
  },
};

type Clients = Readonly<Record<'client-1' | 'client-2', Worker>>;

async function runOnce(context: Context, clients: Clients, guarded: boolean): Promise<Results> {
  context.log(guarded ? 'The storage checks the token:' : 'The storage does not check the token:');
  const storage = await startStorage(context, guarded);
  const { 'client-1': one, 'client-2': two } = clients;
  const details = { storage: storage.url, guarded };
  const { refused } = await overtake(context, one, two, 'update', details);
  // After a refusal a client takes the lock again and reads the new state.
  if (refused) {
    const again = await one.run('update', details);
    context.log(`  client-1 tries again with token ${again.token}: ${again.verdict}`);
  }
  const list = storage.content();
  context.log(`  the list at the end: ${list}\n`);
  return {
    'updates lost': ['client-1', 'client-2'].filter((name) => !list.includes(name)).length,
    'late writes refused': refused ? 1 : 0,
  };
}

async function startStorage(context: Context, guarded: boolean) {
  const guard = await guardHttp(join(context.scratch, 'marks'));
  context.cleanup(() => guard.close());
  const file = join(context.scratch, FILE);
  writeFileSync(file, 'milk');
  const server = createServer(async (request, response) => {
    const handle = async (): Promise<Buffer> => {
      if (request.method === 'PUT') writeFileSync(file, await text(request));
      return readFileSync(file);
    };
    try {
      if (guarded) response.end(await guard.enter(request, handle, { resource: 'list', response }));
      else response.end(await handle());
    } catch (error) {
      const { status, headers, body } = problemOf(error);
      response.writeHead(status, headers).end(body);
    }
  });
  return { url: await listen(context, server), content: () => readFileSync(file, 'utf8') };
}

if (isWorker) {
  await runWorker({
    update: async ({ hf, name, pause }, { storage: url, guarded, pause: pauses }) => {
      let token = 0;
      const send = pausingFetch(String(url), () => pauses && pause({ token }));
      const update = async (fetch: typeof send, grant: Grant): Promise<void> => {
        token = grant.token;
        const list = await (await fetch('/list')).text();
        await fetch('/list', { method: 'PUT', body: `${list}, what ${name} needs` });
      };
      const storage = await guardedService(String(url), { hf, fetch: send });
      const verdict = await outcomeOf(async () => {
        if (guarded) return await storage.withLock('list', update);
        await using grant = await hf.lock('list').acquire();
        await update(send, grant);
      });
      return { token, verdict };
    },
  });
}
