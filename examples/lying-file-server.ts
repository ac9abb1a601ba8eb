/**
 * A shop stores its orders on a file server, and an auditor downloads them. The server lies in three ways: it changes an
 * order, hides one, and shows the directory of yesterday with the true proofs of yesterday.
 *
 * The same server is the keeper of the metadata. One auditor checks what it gets with the witnesses; the other does not.
 */
import { createServer } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { Context, Story } from '../scripts/experiment.ts';
import { connect, HoldfastError } from '../src/index.ts';
import {
  guardMetadata,
  type Keeper,
  type MetadataGuard,
  openKeeper,
  openWitnesses,
} from '../src/witness/index.ts';
import { listen } from '../test/support/listening.ts';
import { startWitnessesWithLog } from '../test/support/metadata.ts';

type Directory = Readonly<Record<string, string>>;

export const story: Story = {
  about: 'a file server lies about a directory: caught, or believed',
  columns: ['with witnesses', 'without'],
  async run(context) {
    const key = join(context.scratch, 'orders.key');
    await using group = await startWitnessesWithLog(key);
    await using hf = await connect(join(context.scratch, 'server'));
    const witnesses = await openWitnesses(group.policyFile);
    const server = await startServer(context, await openKeeper(hf, { witnesses, key }));
    const holder = await openWitnesses(group.policyFile, { key: group.keyFiles.alice });
    await using shop = await guardMetadata(`${server.url}/keeper`, { hf, witnesses: holder });
    await using auditor = await guardMetadata(`${server.url}/keeper`, { witnesses });
    const save = (id: number, body: string) =>
      shop.withLock(`orders/${id}`, async (files) => {
        await fetch(`${server.url}/${id}.txt`, { method: 'PUT', body });
        await files.record(`${id}.txt`, body);
      });

    await save(41, 'paid');
    await save(42, 'unpaid');
    await audit(server.url, auditor);
    const yesterday = { files: server.files, replays: new Map(server.answers) };
    await save(42, 'paid');
    const truth = server.files;

    const results: Record<string, string> = {};
    const control: Record<string, string> = {};
    for (const [name, behaviour] of Object.entries({
      'the truth': {},
      'a wrong content': { files: { ...truth, '41.txt': 'unpaid' } },
      'a hidden file': { files: { '42.txt': 'paid' } },
      'an old state': yesterday,
    })) {
      Object.assign(server, behaviour);
      context.log(`The server shows ${name}:`);
      results[name] = await judge(context, audit(server.url, auditor), truth);
      control[name] = await judge(context, download(server.url), truth);
    }
    const ok =
      `${Object.values(results)}` === 'right,caught,caught,caught' &&
      `${Object.values(control)}` === 'right,deceived,deceived,deceived';
    return { ok, results, control };
  },
};

async function download(url: string): Promise<Directory> {
  return (await (await fetch(url)).json()) as Directory;
}

async function audit(url: string, metadata: MetadataGuard): Promise<Directory> {
  const files = await download(url);
  const certified = (await metadata.list()).map(({ path }) => path);
  for (const path of new Set([...certified, ...Object.keys(files)]))
    await metadata.verify(path, files[path]);
  return files;
}

async function judge(
  { log }: Context,
  reading: Promise<Directory>,
  truth: Directory,
): Promise<string> {
  try {
    const believed = JSON.stringify(await reading);
    log(`  believed: ${believed}`);
    return believed === JSON.stringify(truth) ? 'right' : 'deceived';
  } catch (error) {
    if (!HoldfastError.is(error, 'proof-invalid')) throw error;
    log(`  caught: ${error.message}`);
    return 'caught';
  }
}

/** It remembers the last answer of its keeper to each question, so that it can replay them. */
async function startServer(context: Context, keeper: Keeper) {
  const state = {
    files: {} as Directory,
    answers: new Map<string, string>(),
    replays: new Map<string, string>(),
  };
  const server = createServer(async (request, response) => {
    const body = await text(request);
    if (request.method === 'PUT') state.files = { ...state.files, [request.url!.slice(1)]: body };
    if (request.url !== '/keeper') return response.end(JSON.stringify(state.files));
    const question = `${JSON.parse(body).keys}`;
    const answer =
      state.replays.get(question) ?? (await keeper.answer(body).catch(() => undefined));
    if (answer) state.answers.set(question, answer);
    return response.writeHead(answer ? 200 : 503).end(answer);
  });
  return Object.assign(state, { url: await listen(context, server) });
}
