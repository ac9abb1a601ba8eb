/**
 * Tests that every guard operation fetches a signed token's key before verifying it. Otherwise,
 * legitimate holders would be rejected after each key rotation. The Redis and PostgreSQL guards
 * cover this in their own tests.
 */

import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createConnection } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { lateKeys } from '../../../test/support/late-keys.ts';
import { MemoryMarks } from '../../../test/support/memory-marks.ts';
import { ObjectServer } from '../../../test/support/servers/object-server.ts';
import { generateSigningKey, signerKeySet, signToken } from '../../../test/support/signing.ts';
import { CacheAgent } from '../src/guard/cache/agent.ts';
import { guardFiles } from '../src/guard/file/index.ts';
import { Turnstile } from '../src/guard/gate/turnstile.ts';
import type { SignedTokenRule } from '../src/guard/grants/guard-options.ts';
import { guardObjects, type ObjectGuard } from '../src/guard/object/index.ts';
import { StreamGuard } from '../src/guard/stream/guard.ts';

const held = (token: number) => ({ lock: 'r', token });

const signing = signerKeySet([generateSigningKey('k')]);
const closing: (() => unknown)[] = [];
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-late-'));
});

afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
  rmSync(directory, { recursive: true, force: true });
});

/** A signed token for a resource, and a rule whose keys are available only after a fetch. */
function signWithLateKey(): { signedTokens: SignedTokenRule; as: string; asked: () => number } {
  const { keys, asked } = lateKeys(signing);
  const claims = { token: 3, tenant: '', holder: 'h', expiresAtMs: Date.now() + 60_000 };
  const as = signToken(signing, { ...claims, resource: 'r' });
  return { signedTokens: { keys, required: true }, as, asked };
}

async function makeDirectory(): Promise<string> {
  await using plain = await guardFiles(directory, { lock: 'r' });
  await plain.withFence(held(1), (dir) => dir.write('f', 'x'));
  return directory;
}

async function openObjectGuard(signedTokens: SignedTokenRule): Promise<ObjectGuard> {
  const server = await ObjectServer.start();
  closing.push(() => server.close());
  return await guardObjects({ url: server.url }, { lock: 'r', signedTokens });
}

async function connectToDevice(signedTokens: SignedTokenRule, as: string): Promise<string> {
  const guard = new StreamGuard(new PassThrough(), new MemoryMarks(), {
    resource: 'r',
    signedTokens,
  });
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

const OPERATIONS: Readonly<
  Record<string, (signedTokens: SignedTokenRule, as: string) => Promise<unknown>>
> = {
  'write of a directory': async (signedTokens, as) => {
    await using guard = await guardFiles(directory, { lock: 'r', signedTokens });
    await guard.withFence(as, (dir) => dir.write('f', 'x'));
  },
  'read of a directory': async (signedTokens, as) => {
    await using guard = await guardFiles(await makeDirectory(), { lock: 'r', signedTokens });
    return await guard.withFence(as, (dir) => dir.read('f'));
  },
  'write of an object': async (signedTokens, as) =>
    (await openObjectGuard(signedTokens)).withFence(as, (objects) => objects.write('r', 'x')),
  'deletion of an object': async (signedTokens, as) =>
    (await openObjectGuard(signedTokens)).withFence(as, (objects) => objects.delete('r')),
  'entry of a request': async (signedTokens, as) => {
    const turnstile = new Turnstile(new MemoryMarks(), { signedTokens });
    (await turnstile.enter(as, 'r')).leave();
  },
  'purge of a cache': async (signedTokens, as) => {
    const options = { origin: 'http://127.0.0.1:1', caches: [], signedTokens };
    const agent = new CacheAgent(new MemoryMarks(), options);
    await agent.purge(as, '/r');
  },
  'connection to a device': async (signedTokens, as) =>
    expect(await connectToDevice(signedTokens, as)).toBe('ok 3\n'),
};

describe('the key of a signed token is fetched in time for the', () => {
  test.each(Object.entries(OPERATIONS))('%s', async (_, operation) => {
    const { signedTokens, as, asked } = signWithLateKey();
    await operation(signedTokens, as);
    expect(asked()).toBe(1);
  });
});
