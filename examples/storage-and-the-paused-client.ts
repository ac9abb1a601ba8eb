/**
 * The classic example of fencing tokens. Two clients change one file of a storage service under a lock.
 * Client 1 gets token 33 and is paused right before its write. Its lease expires; client 2 gets token 34
 * and writes. Then client 1 resumes, and its write reaches the storage.
 *
 * No check in client 1 can prevent this, because the pause comes after the check. The storage can: each
 * write carries its token, and the storage refuses tokens below the highest that it has seen.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { FencedDirectory } from '../src/guard/file/index.ts';
import { problemOf, refusalOf } from '../src/guard/http/index.ts';
import { connect } from '../src/index.ts';
import { listen } from '../test/support/listening.ts';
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
    await advanceTo(authority, 32);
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
  const details = { storage: storage.url, lock: guarded ? 'list' : 'list of the control' };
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

/** The storage service. Only the two lines with `grant` are there for the guard. */
async function startStorage(context: Context, guarded: boolean) {
  const folder = join(context.scratch, guarded ? 'guarded' : 'plain');
  const directory = await FencedDirectory.open(folder, { lock: 'list' });
  context.cleanup(() => directory.close());
  const file = join(folder, FILE);
  writeFileSync(file, 'milk');
  const server = createServer(async (request, response) => {
    if (request.method === 'GET') return void response.end(readFileSync(file));
    let body = '';
    for await (const chunk of request) body += chunk;
    try {
      const grant = String(request.headers['holdfast-token']);
      if (guarded) await directory.write(grant, FILE, body);
      else writeFileSync(file, body);
      response.end();
    } catch (error) {
      const { status, body: problem } = problemOf(error);
      response.writeHead(status).end(problem);
    }
  });
  return { url: await listen(context, server), content: () => readFileSync(file, 'utf8') };
}

/** Writes to the authority until the next token is 33: a token is the revision of its claim. */
async function advanceTo(authority: string, revision: number): Promise<void> {
  await using hf = await connect(authority);
  const other = new TextEncoder().encode('other work');
  for (let at = 0; at < revision; ) {
    const { header } = await hf.engine.txn({
      success: [{ type: 'put', key: other, value: other }],
    });
    at = header.revision;
  }
}

if (isWorker) {
  await runWorker({
    update: async ({ hf, name, pause }, { storage, lock, pause: pauses }) => {
      const grant = await hf.lock(String(lock)).acquire();
      const { token } = grant;
      const headers = { 'holdfast-token': String(grant), connection: 'close' };
      const list = await (await fetch(String(storage))).text();
      grant.ensureHeld();
      if (pauses) pause({ token });
      const verdict = await outcomeOf(async () => {
        const body = `${list}, what ${name} needs`;
        const response = await fetch(String(storage), { method: 'PUT', headers, body });
        const refusal = refusalOf(response.status, await response.text());
        if (refusal) throw refusal;
      });
      await grant.release();
      return { token, verdict };
    },
  });
}
