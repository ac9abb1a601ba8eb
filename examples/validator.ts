/**
 * A validator of a blockchain runs on two machines, and loses its stake if it signs two blocks at one height. Its key and
 * its journal are in one signing service behind a guard. A machine takes the lock, reads the last height from the
 * journal, and has the next block signed. The lock alone would not tell it which heights are signed.
 *
 * The engine lies: it grants the lock to both machines, with the same token and session. A guard that trusts it sees one
 * holder. With witnesses, the second machine must wait, and the guard refuses the late request of the first one.
 *
 * Like a general key service, this one knows nothing of heights. If yours can check them too, let it.
 */
import { generateKeyPairSync, type KeyObject, sign, verify } from 'node:crypto';
import { appendFileSync, mkdtempSync, readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import {
  guardedService,
  guardHttp,
  problemOf,
  type RequestHandle,
} from '../src/guard/http/index.ts';
import { connect, HoldfastError } from '../src/index.ts';
import { openMemoryEngine, seededRandom } from '../src/testing/index.ts';
import { openWitnesses } from '../src/witness/index.ts';
import { listen } from '../test/support/listening.ts';
import { startWitnesses, type WitnessProcesses } from '../test/support/servers/witnesses.ts';
import { pausingFetch } from './support/pausing-fetch.ts';
import { isWorker, runWorker, Worker } from './support/worker.ts';

type Machine = 'alice' | 'bob';

interface Entry {
  readonly block: string;
  readonly signature: string;
}

export const story: Story = {
  about:
    'a lying engine grants one lock to both machines of a validator: one block at a height, or two',
  columns: ['with witnesses', 'without'],
  async run(context) {
    const group = await startWitnesses();
    context.cleanup(() => group.stop());
    const machines = await Worker.startAll(context, import.meta.url, 'memory:', 'alice', 'bob');
    const results = await runOnce(context, machines, group);
    const control = await runOnce(context, machines, undefined);
    const ok = results['signed heights'] === '1 2' && control['signed heights'] === '1 1 2';
    return { ok, results, control };
  },
};

async function runOnce(
  context: Context,
  { alice, bob }: Readonly<Record<Machine, Worker>>,
  group: WitnessProcesses | undefined,
): Promise<Results> {
  context.log(group ? 'With witnesses:' : 'Without witnesses:');
  const { privateKey, publicKey } = generateKeyPairSync('ed25519');
  const { origin, readJournal } = await startSigner(context, privateKey, group?.policyFile);
  const settings = (name: Machine) => ({
    origin,
    ...(group && { policy: group.policyFile, key: group.keyFiles[name] }),
  });
  const first = alice.start('propose', { ...settings('alice'), isPaused: true });
  await first.paused;
  context.log('  alice has read the last height, and is paused right before her block is sent');
  context.log(`  bob: ${(await bob.run('propose', settings('bob'))).verdict}`);
  alice.resume();
  context.log(`  alice resumes: ${(await first.done).verdict}`);
  context.log(`  alice goes on: ${(await alice.run('propose', settings('alice'))).verdict}`);
  const valid = readJournal().filter(({ block, signature }) =>
    verify(null, Buffer.from(block), publicKey, Buffer.from(signature, 'hex')),
  );
  for (const { block, signature } of valid)
    context.log(`  valid signature ${signature.slice(0, 12)}… of ${block}`);
  const heights = valid.map(({ block }) => JSON.parse(block).height);
  return {
    'signed heights': heights.join(' '),
    'double signatures': heights.length - new Set(heights).size,
  };
}

/** `PUT` signs a block, and stores it before it answers. `GET` returns the last entry. */
async function startSigner(context: Context, key: KeyObject, policy: string | undefined) {
  const home = mkdtempSync(join(context.scratch, 'signer-'));
  const journal = join(home, 'journal');
  appendFileSync(journal, '');
  const readJournal = (): Entry[] =>
    readFileSync(journal, 'utf8')
      .split('\n')
      .slice(0, -1)
      .map((line) => JSON.parse(line));
  const server = createServer();
  const origin = await listen(context, server);
  const guard = await guardHttp(
    join(home, 'marks'),
    policy ? { witnesses: await openWitnesses(policy), origin } : {},
  );
  context.cleanup(() => guard.close());
  server.on('request', async (request, response) => {
    const work = async ({ body }: RequestHandle): Promise<string> => {
      if (request.method === 'PUT') {
        const block = body ?? (await buffer(request));
        const entry: Entry = {
          block: `${block}`,
          signature: sign(null, block, key).toString('hex'),
        };
        appendFileSync(journal, `${JSON.stringify(entry)}\n`, { flush: true });
      }
      return JSON.stringify(readJournal().at(-1) ?? null);
    };
    try {
      response.end(await guard.enter(request, work, { resource: 'validator', response }));
    } catch (error) {
      const { status, headers, body } = problemOf(error);
      response.writeHead(status, headers).end(body);
    }
  });
  return { origin, readJournal };
}

if (isWorker) {
  await runWorker({
    async propose({ name, pause }, { origin, policy, key, isPaused }) {
      // The lie: each client gets the answers of its own copy of one engine.
      await using engine = openMemoryEngine({ random: seededRandom(1) });
      await using hf = await connect(engine, { ttl: '3s', holder: name, log: () => {} });
      const witnesses = policy ? await openWitnesses(`${policy}`, { key: `${key}` }) : undefined;
      const send = pausingFetch(`${origin}`, () => isPaused && pause());
      await using signer = await guardedService(`${origin}`, { hf, witnesses, fetch: send });
      try {
        return await signer.withLock('validator', async (fetch, { token }) => {
          const last = (await (await fetch('/last')).json()) as Entry | null;
          const height = last ? JSON.parse(last.block).height + 1 : 1;
          await fetch('/last', { method: 'PUT', body: JSON.stringify({ height, builtBy: name }) });
          return { verdict: `height ${height} is signed, with token ${token}` };
        });
      } catch (error) {
        if (!HoldfastError.is(error, 'grant-lost')) throw error;
        return { verdict: `refused, ${error.message}` };
      }
    },
  });
}
