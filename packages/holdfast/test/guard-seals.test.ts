/**
 * Every operation of every guard must fetch the key of a seal before it verifies the seal.
 * Otherwise it would refuse real holders after each key rotation. The tests of the Redis and
 * PostgreSQL guards cover the same.
 */
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createConnection } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { lateKeys } from '../../../test/support/late-keys.ts';
import { ObjectServer } from '../../../test/support/servers/object-server.ts';
import { CacheAgent } from '../src/guard/cache/agent.ts';
import { guardFiles } from '../src/guard/file/index.ts';
import { Turnstile } from '../src/guard/gate/turnstile.ts';
import type { SealRule } from '../src/guard/grants/guard-options.ts';
import { MemoryMarks } from '../src/guard/marks/mark-store.ts';
import { guardObjects, type ObjectGuard } from '../src/guard/object/index.ts';
import { generateSealKey, sealKeySet, sealToken } from '../src/guard/seals/seal.ts';
import { StreamGuard } from '../src/guard/stream/guard.ts';

const held = (token: number) => ({ lock: 'r', token });

const signing = sealKeySet([generateSealKey('k')]);
const closing: (() => unknown)[] = [];
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-late-'));
});

afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
  rmSync(directory, { recursive: true, force: true });
});

/** A seal for a resource, and a rule whose keys are available only after a fetch. */
function sealWithLateKey(): { seal: SealRule; as: string; asked: () => number } {
  const { keys, asked } = lateKeys(signing);
  const claims = { token: 3, tenant: '', holder: 'h', expiresAtMs: Date.now() + 60_000 };
  const as = sealToken(signing, { ...claims, resource: 'r' });
  return { seal: { keys, required: true }, as, asked };
}

async function makeDirectory(): Promise<string> {
  await using plain = await guardFiles(directory, { lock: 'r' });
  await plain.withFence(held(1), (dir) => dir.write('f', 'x'));
  return directory;
}

async function openObjectGuard(seal: SealRule): Promise<ObjectGuard> {
  const server = await ObjectServer.start();
  closing.push(() => server.close());
  return await guardObjects({ url: server.url }, { lock: 'r', seal });
}

async function connectToDevice(seal: SealRule, as: string): Promise<string> {
  const guard = new StreamGuard(new PassThrough(), new MemoryMarks(), { resource: 'r', seal });
  closing.push(() => guard.close());
  guard.server.listen(0, '127.0.0.1');
  await once(guard.server, 'listening');
  const { port } = guard.server.address() as AddressInfo;
  const socket = createConnection({ port, host: '127.0.0.1' });
  socket.write(`holdfast ${as}\n`);
  const [answer] = (await once(socket, 'data')) as [Buffer];
  socket.destroy();
  return answer.toString();
}

const OPERATIONS: Readonly<Record<string, (seal: SealRule, as: string) => Promise<unknown>>> = {
  'write of a directory': async (seal, as) => {
    await using guard = await guardFiles(directory, { lock: 'r', seal });
    await guard.withFence(as, (dir) => dir.write('f', 'x'));
  },
  'read of a directory': async (seal, as) => {
    await using guard = await guardFiles(await makeDirectory(), { lock: 'r', seal });
    return await guard.withFence(as, (dir) => dir.read('f'));
  },
  'write of an object': async (seal, as) =>
    (await openObjectGuard(seal)).withFence(as, (objects) => objects.write('r', 'x')),
  'deletion of an object': async (seal, as) =>
    (await openObjectGuard(seal)).withFence(as, (objects) => objects.delete('r')),
  'entry of a request': async (seal, as) => {
    const turnstile = new Turnstile(new MemoryMarks(), { seal });
    (await turnstile.enter(as, 'r')).leave();
  },
  'purge of a cache': async (seal, as) => {
    const options = { origin: 'http://127.0.0.1:1', caches: [], seal };
    const agent = new CacheAgent(new MemoryMarks(), options);
    await agent.purge(as, '/r');
  },
  'connection to a device': async (seal, as) =>
    expect(await connectToDevice(seal, as)).toBe('ok 3\n'),
};

describe('the key of a seal is fetched in time for the', () => {
  test.each(Object.entries(OPERATIONS))('%s', async (_, operation) => {
    const { seal, as, asked } = sealWithLateKey();
    await operation(seal, as);
    expect(asked()).toBe(1);
  });
});
