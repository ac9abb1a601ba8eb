/** Tests witnesses backed by real stores. */

import { createHash } from 'node:crypto';
import { cpSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, onTestFinished, test, vi } from 'vitest';
import { listening } from '#support/listening.ts';
import type { Backend } from '../../holdfast/src/backend/contract.ts';
import { copy } from '../../holdfast/src/backend/copy.ts';
import { DirectoryBackend } from '../../holdfast/src/backend/directory/backend.ts';
import { restore } from '../../holdfast/src/backend/directory/maintenance.ts';
import { openMemoryBackend } from '../../holdfast/src/backend/memory.ts';
import { openBackend } from '../../holdfast/src/backend/open.ts';
import { ManualClock } from '../../holdfast/src/base/clock.ts';
import { generateEd25519 } from '../../holdfast/src/base/node/ed25519.ts';
import { tokenByClock } from '../../holdfast/src/model/new-epoch.ts';
import { SIGNER_KEY } from '../../holdfast/src/model/signer-key.ts';
import { consistencyProof, rootHash } from '../test/merkle-tree.ts';
import { writeRequest } from './admission/messages.ts';
import { toBase64 } from './base64.ts';
import { parseCheckpoint, writeCheckpointText } from './checkpoint.ts';
import { LOG_KEY, parseNote, signerKey, signNote, verifyNote } from './note.ts';
import { parsePolicy } from './policy.ts';
import { handleRequest } from './requests.ts';
import { witnessServer } from './server.ts';
import { EMPTY_TREE, hashLeaf } from './tree.ts';
import { createWitness, Witness } from './witness.ts';

const directory = await mkdtemp(join(tmpdir(), 'holdfast-witness-'));
afterAll(() => rm(directory, { recursive: true }));

const clock = new ManualClock();
const log = signerKey('example.com/log', LOG_KEY, generateEd25519());
const holder = signerKey('alice', LOG_KEY, generateEd25519());

async function open(backend: Backend = openMemoryBackend(), logKey = log): Promise<Witness> {
  const { text } = await createWitness(backend, { name: 'w.example/1', isFounder: true });
  const lines = [
    `witness w ${text}`,
    'group all 1 w',
    'quorum all',
    'tolerate 0',
    `log ${logKey.text}`,
    `holder ${holder.text} *`,
  ];
  return await Witness.open(backend, { clock, policy: parsePolicy(lines.join('\n')) });
}

function newRequest(): string {
  const times = { token: tokenByClock(clock.wall()), expiresAtMs: clock.wall() + 10_000 };
  const claims = {
    group: 'all',
    lock: 'a',
    key: generateEd25519().public,
    holder: holder.text,
    ...times,
  };
  return writeRequest({ claims, certificate: '' }, holder.secret);
}

test('a witness signs exactly one of many concurrent requests for the same lock', async () => {
  await using witness = await open();
  const asked = await Promise.allSettled(
    Array.from({ length: 20 }, () => witness.signLease(newRequest())),
  );
  expect(asked.filter(({ status }) => status === 'fulfilled')).toHaveLength(1);
});

test('a running witness stops signing when its store begins a new epoch', async () => {
  await using backend = openMemoryBackend();
  await using witness = await open(backend);
  const signed = newRequest();
  await witness.signLease(signed);
  await backend.beginEpoch({ after: (await backend.status()).epoch, above: 0 });
  for (const request of [signed, newRequest()])
    await expect(witness.signLease(request)).rejects.toThrow('copied or restored');
});

test('a copied or restored witness no longer signs', async () => {
  const path = join(directory, 'first');
  const first = await DirectoryBackend.open(path, {});
  const witness = await open(first);
  await witness.signLease(newRequest());
  const backup: Uint8Array[] = [];
  for await (const chunk of first.backup()) backup.push(chunk);
  expect(Buffer.concat(backup).includes('witness/lock/')).toBe(true);
  expect(Buffer.concat(backup).includes(SIGNER_KEY)).toBe(false);
  await using moved = openMemoryBackend();
  await copy(first, moved);
  await expect(open(moved)).rejects.toThrow('copied or restored');
  await first.close();
  cpSync(path, join(directory, 'copy'), { recursive: true, verbatimSymlinks: true });
  await restore(backup, join(directory, 'restored'));
  for (const name of ['copy', 'restored']) {
    await using backend = await openBackend(join(directory, name));
    await expect(open(backend)).rejects.toThrow('copied or restored');
  }
  await using again = await openBackend(path);
  const { key } = await open(again);
  expect(key.text).toBe(witness.key.text);
});

test('a witness only signs a checkpoint that extends the last one it signed', async () => {
  const witness = await open(openMemoryBackend());
  const leaves = Array.from({ length: 9 }, (_, i) => hashLeaf(`${i}`));
  const note = async (size: number, signer = log, root?: Uint8Array): Promise<string> => {
    const head = { size, root: root ?? rootHash(size, leaves) };
    const text = writeCheckpointText(signer.name, head);
    return `${text}\n${signNote(text, signer)}\n`;
  };
  const add = async (old: number, proofFrom: number, signed: string) => {
    const { size } = parseCheckpoint(signed);
    const proof = proofFrom === 0 ? [] : consistencyProof(proofFrom, size, leaves);
    const body = [`old ${old}`, ...proof.map(toBase64), '', signed].join('\n');
    return await handleRequest(witness, { method: 'POST', path: '/add-checkpoint', body });
  };
  const five = await note(5);
  const first = await add(0, 0, five);
  expect(first.status).toBe(200);
  const cosigned = parseNote(five + first.text);
  expect(verifyNote(cosigned, [witness.key])).toMatchObject([{ atSeconds: clock.wall() / 1_000 }]);
  expect(await add(0, 0, five)).toEqual({ status: 409, text: '5\n', type: 'text/x.tlog.size' });
  expect((await add(5, 4, await note(9))).status).toBe(422);
  expect((await add(5, 5, await note(9, log, hashLeaf('other')))).status).toBe(422);
  expect((await add(5, 5, five)).status).toBe(200);
  expect((await add(5, 0, await note(5, log, hashLeaf('other')))).status).toBe(422);
  expect((await add(9, 0, five)).status).toBe(400);
  expect((await add(5, 5, (await note(9)).replace('\n9\n', '\n8\n'))).status).toBe(403);
  const unknown = signerKey('example.com/other', LOG_KEY, generateEd25519());
  expect((await add(0, 0, await note(5, unknown))).status).toBe(404);
  const impostor = signerKey('example.com/log', LOG_KEY, generateEd25519());
  expect((await add(5, 5, await note(9, impostor))).status).toBe(403);
  expect((await add(5, 5, await note(9))).status).toBe(200);
  const path = '/7f0bbb9d2ae8ad1b4d9e5c4a3f0d1e2c3b4a59687766554433221100ffeeddcc/checkpoint';
  expect(await handleRequest(witness, { method: 'GET', path, body: '' })).toMatchObject({
    status: 404,
  });
  const empty = signerKey('example.com/log', LOG_KEY, generateEd25519());
  const text = writeCheckpointText(empty.name, EMPTY_TREE);
  const other = await open(openMemoryBackend(), empty);
  const body = `old 0\n\n${text}\n${signNote(text, empty)}\n`;
  const request = { method: 'POST', path: '/add-checkpoint', body };
  expect((await handleRequest(other, request)).status).toBe(200);
});

test("a witness serves its last signed checkpoint at a URL based on the hash of the log's origin", async () => {
  await using backend = openMemoryBackend();
  const witness = await open(backend);
  const text = writeCheckpointText(log.name, { size: 1, root: hashLeaf('a') });
  const note = `${text}\n${signNote(text, log)}\n`;
  const ask = (method: string, path: string, body = '') =>
    handleRequest(witness, { method, path, body });
  const path = `/${createHash('sha256').update(log.name).digest('hex')}/checkpoint`;
  expect((await ask('POST', '/add-checkpoint', `new 0\n\n${note}`)).status).toBe(400);
  expect((await ask('GET', '/add-checkpoint', `old 0\n\n${note}`)).status).toBe(404);
  expect((await ask('GET', path)).status).toBe(404);
  const added = await ask('POST', '/add-checkpoint', `old 0\n\n${note}`);
  expect(await ask('GET', path)).toEqual({ status: 200, text: note + added.text });
  expect((await ask('POST', path)).status).toBe(404);
});

test("a witness doesn't return a signature if it can't store its vote", async () => {
  await using backend = openMemoryBackend();
  const witness = await open(backend);
  const apply = backend.apply.bind(backend);
  const spy = vi.spyOn(backend, 'apply');
  const request = { method: 'POST', path: '/sign-lease', body: newRequest() };
  // Make every write fail its condition, as if a concurrent request always got there first.
  const never = { expect: [{ key: 'none', version: 1 }] };
  spy.mockImplementation((batch) =>
    apply({ ...batch, operations: batch.operations.map((one) => ({ ...one, ...never })) }),
  );
  expect(await handleRequest(witness, request)).toEqual({
    status: 503,
    text: expect.stringContaining('Try again'),
  });
  spy.mockRestore();
  expect((await handleRequest(witness, request)).status).toBe(200);
});

test("a witness's server rejects a request that's over 128 KiB or isn't valid UTF-8", async () => {
  await using backend = openMemoryBackend();
  const closing: (() => unknown)[] = [];
  onTestFinished(async () => void (await closing[0]?.()));
  const server = witnessServer(await open(backend));
  const url = await listening(server, closing);
  const post = async (body: string | Uint8Array<ArrayBuffer>): Promise<string> => {
    const response = await fetch(`${url}/sign-lease`, { method: 'POST', body });
    return `${response.status} ${await response.text()}`;
  };
  expect(await post('x'.repeat(131_072))).toMatch(/^400 /);
  expect(await post(Uint8Array.of(0xff))).toBe('400 The request is not valid UTF-8.\n');
  // The server doesn't strip a byte order mark, so adding one makes the request invalid.
  expect(await post(`\uFEFF${newRequest()}`)).toMatch(/^400 /);
  expect(await post(newRequest())).toMatch(/^200 /);
  expect(await post('x'.repeat(131_073))).toBe('413 The request is too long.\n');
});
