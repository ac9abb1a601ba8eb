/** Witnesses on real stores. */
import { createHash } from 'node:crypto';
import { cpSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, onTestFinished, test, vi } from 'vitest';
import { listening } from '../../test/support/listening.ts';
import { ManualClock } from '../base/clock.ts';
import { generateEd25519 } from '../base/node/ed25519.ts';
import { restore } from '../cli/store/formats.ts';
import { copy } from '../engine/copy.ts';
import { DirectoryEngine } from '../engine/directory/engine.ts';
import { openMemoryEngine } from '../engine/memory.ts';
import { openEngine } from '../engine/open.ts';
import { generateSealKey, sealKeySet, sealToken } from '../guard/seals/seal.ts';
import type { SealClaims } from '../model/seal.ts';
import { SIGNER_KEY } from '../model/signer-key.ts';
import { parseCheckpoint, writeCheckpointText } from './checkpoint.ts';
import { LOG_KEY, parseNote, signerKey, signNote, toBase64, verifyNote } from './note.ts';
import { answer } from './requests.ts';
import { witnessServer } from './server.ts';
import { consistencyProof, EMPTY_TREE, hashLeaf, rootHash, treeOf } from './tree.ts';
import { Witness } from './witness.ts';

const directory = await mkdtemp(join(tmpdir(), 'holdfast-witness-'));
afterAll(() => rm(directory, { recursive: true }));

const clock = new ManualClock({ wallMs: 1_000_000 });
const sealKeys = sealKeySet([generateSealKey('k')]);
const options = { name: 'w.example/1', sealKeys, clock };

function seal(token: number, more: Partial<SealClaims> = {}): string {
  const names = { tenant: '', resource: 'orders/42', holder: 'a', authority: 'x' };
  return sealToken(sealKeys, { token, ...names, expiresAtMs: 1_060_000, ...more });
}

test('a witness signs only a higher token, and the same one for the same holder', async () => {
  const witness = await Witness.open(openMemoryEngine(), options);
  await witness.signToken(seal(5));
  await witness.signToken(seal(5, { expiresAtMs: 1_090_000 }));
  await expect(witness.signToken(seal(5, { holder: 'b' }))).rejects.toThrow('was signed for a');
  await expect(witness.signToken(seal(4))).rejects.toThrow('token 4 is not above 5');
  await expect(witness.signToken(seal(9, { authority: 'y' }))).rejects.toThrow('holdfast adopt');
  await witness.signToken(seal(6, { holder: 'b' }));
  await witness.signToken(seal(4, { resource: 'orders/43' }));
  await witness.signToken(seal(4, { tenant: 'shop' }));
  const forged = sealToken(sealKeySet([generateSealKey('k')]), {
    token: 2 ** 52,
    tenant: '',
    resource: 'orders/42',
    holder: 'c',
    expiresAtMs: 1_060_000,
  });
  await expect(witness.signToken(forged)).rejects.toThrow('signature is wrong');
});

test('of two holders that ask at once for one token, one gets a signature', async () => {
  const witness = await Witness.open(openMemoryEngine(), options);
  const asked = Array.from({ length: 20 }, (_, i) =>
    witness.signToken(seal(7, { holder: `${i}` })),
  );
  const signed = (await Promise.allSettled(asked)).filter(({ status }) => status === 'fulfilled');
  expect(signed).toHaveLength(1);
});

test('a witness that has forgotten a lock signs nothing up to its token', async () => {
  const engine = openMemoryEngine();
  const witness = await Witness.open(engine, { ...options, locksMax: 3 });
  for (const token of [10, 11, 12, 13, 14]) {
    await witness.signToken(seal(token, { resource: `orders/${token}` }));
  }
  await expect(witness.signToken(seal(11, { resource: 'orders/10' }))).rejects.toThrow(
    '11 is not above 11',
  );
  await witness.signToken(seal(12, { resource: 'orders/12' }));
  await witness.signToken(seal(15, { resource: 'orders/10' }));
  const { items } = await engine.records({ prefix: '', limit: 100 });
  expect(items).toHaveLength(1 + 1 + 2 * 3);
});

test('a running witness stops signing when its store begins a new history', async () => {
  await using engine = openMemoryEngine();
  await using witness = await Witness.open(engine, options);
  await witness.signToken(seal(5));
  await engine.beginHistory({ after: (await engine.status()).history, above: 0 });
  for (const token of [5, 6])
    await expect(witness.signToken(seal(token))).rejects.toThrow('copied or restored');
});

test('a copied or restored witness no longer signs', async () => {
  const path = join(directory, 'first');
  const first = await DirectoryEngine.open(path, {});
  const witness = await Witness.open(first, options);
  await witness.signToken(seal(5));
  const backup: Uint8Array[] = [];
  for await (const chunk of first.backup()) backup.push(chunk);
  expect(Buffer.concat(backup).includes('witness/lock/')).toBe(true);
  expect(Buffer.concat(backup).includes(SIGNER_KEY)).toBe(false);
  await using moved = openMemoryEngine();
  await copy(first, moved);
  await expect(Witness.open(moved, options)).rejects.toThrow('copied or restored');
  await first.close();
  cpSync(path, join(directory, 'copy'), { recursive: true, verbatimSymlinks: true });
  await restore(backup, join(directory, 'restored'));
  for (const name of ['copy', 'restored']) {
    await using engine = await openEngine(join(directory, name));
    await expect(Witness.open(engine, options)).rejects.toThrow('copied or restored');
  }
  await using again = await openEngine(path);
  const { key } = await Witness.open(again, { ...options, name: undefined });
  expect(key.text).toBe(witness.key.text);
});

test('a witness signs a checkpoint only if the log continues the last one', async () => {
  const witness = await Witness.open(openMemoryEngine(), options);
  const log = signerKey('example.com/log', LOG_KEY, generateEd25519());
  const { read } = await treeOf(Array.from({ length: 9 }, (_, i) => hashLeaf(`${i}`)));
  const note = async (size: number, signer = log, root?: Uint8Array): Promise<string> => {
    const head = { size, root: root ?? (await rootHash(size, read)) };
    const text = writeCheckpointText(signer.name, head);
    return `${text}\n${signNote(text, signer)}\n`;
  };
  const add = async (old: number, proofFrom: number, signed: string) => {
    const { size } = parseCheckpoint(signed);
    const proof = proofFrom === 0 ? [] : await consistencyProof(proofFrom, size, read);
    const body = [`old ${old}`, ...proof.map(toBase64), '', signed].join('\n');
    return await answer(witness, [log], { method: 'POST', path: '/add-checkpoint', body });
  };
  const five = await note(5);
  const first = await add(0, 0, five);
  expect(first.status).toBe(200);
  const cosigned = parseNote(five + first.text);
  expect(verifyNote(cosigned, [witness.key])).toMatchObject([{ atSeconds: 1_000 }]);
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
  expect(await answer(witness, [log], { method: 'GET', path, body: '' })).toMatchObject({
    status: 404,
  });
  const empty = signerKey('example.com/log', LOG_KEY, generateEd25519());
  const text = writeCheckpointText(empty.name, EMPTY_TREE);
  const other = await Witness.open(openMemoryEngine(), options);
  const body = `old 0\n\n${text}\n${signNote(text, empty)}\n`;
  const request = { method: 'POST', path: '/add-checkpoint', body };
  expect((await answer(other, [empty], request)).status).toBe(200);
});

test('a witness shows the last checkpoint that it has signed, under the hash of the origin', async () => {
  await using engine = openMemoryEngine();
  const witness = await Witness.open(engine, options);
  const log = signerKey('example.com/log', LOG_KEY, generateEd25519());
  const text = writeCheckpointText(log.name, { size: 1, root: hashLeaf('a') });
  const note = `${text}\n${signNote(text, log)}\n`;
  const ask = (method: string, path: string, body = '') =>
    answer(witness, [log], { method, path, body });
  const path = `/${createHash('sha256').update(log.name).digest('hex')}/checkpoint`;
  expect((await ask('POST', '/add-checkpoint', `new 0\n\n${note}`)).status).toBe(400);
  expect((await ask('GET', '/add-checkpoint', `old 0\n\n${note}`)).status).toBe(404);
  expect((await ask('GET', path)).status).toBe(404);
  const added = await ask('POST', '/add-checkpoint', `old 0\n\n${note}`);
  expect(await ask('GET', path)).toEqual({ status: 200, text: note + added.text });
  expect((await ask('POST', path)).status).toBe(404);
});

test('the status of a refusal tells a forged token from a stale one and from a missing key', async () => {
  await using engine = openMemoryEngine();
  const witness = await Witness.open(engine, options);
  const withoutKeys = await Witness.open(engine, { clock });
  const status = async (path: string, body: string, asked = witness): Promise<number> =>
    (await answer(asked, [], { method: 'POST', path, body })).status;
  expect(await status('/sign-token', seal(9), withoutKeys)).toBe(404);
  expect(await status('/sign-share', seal(9))).toBe(404);
  expect(await status('/sign-token', seal(9, { expiresAtMs: 1 }))).toBe(403);
  expect(await status('/sign-token', seal(5))).toBe(200);
  expect(await status('/sign-token', seal(4))).toBe(409);
});

test('a witness gives no signature if it could not store its decision', async () => {
  await using engine = openMemoryEngine();
  const witness = await Witness.open(engine, options);
  const apply = engine.apply.bind(engine);
  const spy = vi.spyOn(engine, 'apply');
  const request = { method: 'POST', path: '/sign-token', body: seal(5) };
  // This condition never holds, as if other requests were always faster.
  const never = { expect: [{ key: 'none', version: 1 }] };
  spy.mockImplementation((batch) =>
    apply({ ...batch, operations: batch.operations.map((one) => ({ ...one, ...never })) }),
  );
  expect(await answer(witness, [], request)).toEqual({
    status: 503,
    text: expect.stringContaining('try again'),
  });
  spy.mockRestore();
  expect((await answer(witness, [], request)).status).toBe(200);
});

test('the server of a witness reads up to 128 KiB, and only UTF-8', async () => {
  await using engine = openMemoryEngine();
  const closing: (() => unknown)[] = [];
  onTestFinished(async () => void (await closing[0]?.()));
  const server = witnessServer(await Witness.open(engine, options), { logs: [] });
  const url = await listening(server, closing);
  const post = async (body: string | Uint8Array<ArrayBuffer>): Promise<string> => {
    const response = await fetch(`${url}/sign-token`, { method: 'POST', body });
    return `${response.status} ${await response.text()}`;
  };
  expect(await post('x'.repeat(131_072))).toMatch(/^403 /);
  expect(await post(Uint8Array.of(0xff))).toBe('400 the request is not text in UTF-8\n');
  // A byte order mark is part of the text.
  expect(await post(`\uFEFF${seal(5)}`)).toMatch(/^403 /);
  expect(await post(seal(5))).toMatch(/^200 /);
  expect(await post('x'.repeat(131_073))).toBe('413 the request is too long\n');
});
