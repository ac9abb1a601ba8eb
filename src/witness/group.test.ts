/** Holders, guards and logs with witnesses behind real HTTP servers. */
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { fromBase64url, toBase64url } from '../base/base64url.ts';
import { utf8 } from '../base/bytes.ts';
import { ManualClock } from '../base/clock.ts';
import { systemClock } from '../base/node/system.ts';
import { connect } from '../client/client.ts';
import { openMemoryEngine } from '../engine/memory.ts';
import { guardFiles } from '../guard/file/index.ts';
import { generateSealKey, sealKeySet, sealToken, verifySeal } from '../guard/seals/seal.ts';
import type { SealedToken } from '../model/seal.ts';
import { SIGNER_KEY } from '../model/signer-key.ts';
import { certifyFiles } from './directory-state.ts';
import { witnessGroup } from './group.ts';
import { CertifiedLog } from './log.ts';
import { parseVerifierKey } from './note.ts';
import { witnessServer } from './server.ts';
import { verifyProof } from './verify.ts';
import { Witness } from './witness.ts';

const authority = sealKeySet([generateSealKey('k')]);
const directory = await mkdtemp(join(tmpdir(), 'holdfast-witnesses-'));
const servers: Server[] = [];
const store = openMemoryEngine();
const log = await CertifiedLog.open(store, { name: 'example.com/log' });
let policy = '';

async function listen(server: Server): Promise<string> {
  servers.push(server.listen(0, '127.0.0.1'));
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

beforeAll(async () => {
  const lines = [`log ${log.key}`];
  for (const name of ['a', 'b', 'c', 'd']) {
    const options = { name: `w.example/${name}`, sealKeys: authority, clock: systemClock };
    const witness = await Witness.open(openMemoryEngine(), options);
    const server = witnessServer(witness, { logs: [parseVerifierKey(log.key)] });
    lines.push(`witness ${name} ${witness.key.text} ${await listen(server)}`);
  }
  policy = [...lines, 'group all 3 a b c d', 'quorum all'].join('\n');
});

afterAll(async () => {
  for (const server of servers) {
    server.close();
    server.closeAllConnections();
  }
  await rm(directory, { recursive: true });
});

function seal(token: number, holder = 'a'): SealedToken {
  const names = { tenant: '', resource: 'orders', holder };
  const expiresAtMs = systemClock.wall() + 300_000;
  const sealed = sealToken(authority, { token, ...names, expiresAtMs });
  return { seal: sealed, token, ...names, validMs: 300_000 };
}

/** The policy with another address for the first witnesses. */
function redirected(count: number, url: string): string {
  let left = count;
  return policy.replace(/http:\S+/g, (own) => (left-- > 0 ? url : own));
}

test('a guard accepts what three of four witnesses have signed, and nothing less', async () => {
  // A clock that stands still: a busy machine does not end the wait for the witnesses.
  const witnesses = witnessGroup(policy, { clock: new ManualClock() });
  const options = { lock: 'orders', seal: { keys: witnesses, required: true } };
  await using guard = await guardFiles(join(directory, 'orders'), options);
  const certified = await witnesses.certify(seal(5));
  await guard.enter(certified, (dir) => dir.write('42.json', 'five'));
  await expect(guard.enter(seal(6), (dir) => dir.write('42.json', 'six'))).rejects.toThrow(
    'not known here',
  );
  const end = certified.seal.lastIndexOf('.') + 1;
  const signatures = fromBase64url(certified.seal.slice(end))!;
  const shorter = certified.seal.slice(0, end) + toBase64url(signatures.subarray(68));
  await expect(guard.enter(shorter, (dir) => dir.write('42.json', 'six'))).rejects.toThrow(
    'signature is wrong',
  );
  await expect(witnesses.certify(seal(5, 'b'))).rejects.toMatchObject({ code: 'stale' });
  await guard.enter(await witnesses.certify(seal(7, 'b')), (objects) =>
    objects.write('42.json', 'seven'),
  );
  await expect(guard.enter(certified, (dir) => dir.write('42.json', 'five'))).rejects.toMatchObject(
    { code: 'stale' },
  );
});

test('one silent or lying witness delays nothing, and two make it impossible', async () => {
  const silent = await listen(createServer(() => {}));
  const liar = await listen(createServer((_, response) => response.end('hf1.x.y.z')));
  // A clock that stands still: no time limit ends the wait for the silent one.
  const clock = new ManualClock();
  for (const [url, token] of [[silent, 10] as const, [liar, 11] as const]) {
    const { seal: certificate } = await witnessGroup(redirected(1, url), { clock }).certify(
      seal(token),
    );
    expect(verifySeal(witnessGroup(policy), certificate, {}, systemClock.wall()).token).toBe(token);
  }
  const refused = witnessGroup(redirected(2, liar)).certify(seal(12));
  await expect(refused).rejects.toThrow('a: its signature does not hold; b: its signature');
});

test('a quorum that a third of the witnesses could deceive is refused', () => {
  expect(() => witnessGroup(policy.replace('all 3', 'all 2'))).toThrow('ask for 3');
  expect(() => witnessGroup(policy.replace(' c d', ' c'))).toThrow('one group of all witnesses');
});

test('a proof of a file holds without a connection, and for no other content', async () => {
  await using guard = await guardFiles(join(directory, 'files'), { lock: 'files' });
  for (const [token, name] of ['a', 'b', 'c'].entries()) {
    await guard.enter({ lock: 'files', token: token + 1 }, (dir) =>
      dir.write(name, `content of ${name}`),
    );
  }
  await log.add(['an earlier entry']);
  const certified = await certifyFiles(log, await guard.state(), policy);
  const proof = await certified.prove('b');
  expect(verifyProof(proof, policy, utf8('content of b'))).toMatchObject({
    log: 'example.com/log',
    file: 'b',
    index: 1,
    size: 2,
  });
  expect(() => verifyProof(proof, policy, utf8('other'))).toThrow('not the content');
  const fewer = proof.split('\n').slice(0, -2).join('\n');
  expect(() => verifyProof(`${fewer}\n`, policy, utf8('content of b'))).toThrow('no quorum');
  // The log grows, and the witnesses are asked to sign the new checkpoint.
  await log.add(['more', 'entries'], 2);
  await expect(log.add(['again'], 2)).rejects.toMatchObject({ code: 'conflict' });
  await log.certify(policy);
  expect(verifyProof(await log.prove(3, 'entries'), policy).entry).toBe('entries');
});

test('a conflict in the middle of an addition says that a part is in the log', async () => {
  const entries = Array.from({ length: 100 }, (_, i) => `entry ${i}`);
  const size = await log.size();
  const ends = await Promise.allSettled([log.add(entries), log.add(entries)]);
  const added = (await log.size()) - size;
  expect(added).toBeLessThan(2 * entries.length);
  const conflicts = ends.flatMap((end) => (end.status === 'rejected' ? [end.reason] : []));
  expect(conflicts.length).toBeGreaterThan(0);
  for (const one of conflicts) expect(one).toMatchObject({ code: 'conflict', outcome: 'unknown' });
});

test('a log cannot show two histories: the witnesses sign one', async () => {
  const key = (await store.records({ exactly: [SIGNER_KEY] })).items[0]!.value;
  const other = openMemoryEngine();
  const { history } = await other.status();
  await using thief = await connect(other);
  await thief.cell(SIGNER_KEY).update(() => JSON.stringify({ ...JSON.parse(key), history }));
  await using twin = await CertifiedLog.open(other);
  await twin.add(['one', 'two', 'three', 'four', 'five']);
  await expect(twin.certify(policy)).rejects.toThrow('does not show that the log continues');
});
