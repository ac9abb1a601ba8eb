/** Stored records are untrusted: another program may have written them. */
import { chmodSync, mkdirSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { serveMemory } from '../../../../test/support/commands.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { seededRandom } from '../../../holdfast/src/base/random.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import { openFileKv } from '../../src/kv/file/kv.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { serve } from '../../src/server/serve.ts';
import { AuthService, KVService } from '../../src/wire/messages/methods.ts';
import { ServerFixture } from './server-fixture.ts';

/** The key under which the server stores users and roles. */
const ACCESS_KEY = Uint8Array.of(0, 0x61, 0x75, 0x74, 0x68);

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-records-'));
});

afterEach(() => rmSync(directory, { recursive: true, force: true }));

const CRAFTED = [
  '',
  'null',
  '[]',
  '{}',
  '{"enabled":true}',
  '{"enabled":"no","revision":1,"users":[],"roles":[]}',
  '{"enabled":false,"revision":1e400,"users":[],"roles":[]}',
  '{"enabled":true,"revision":1,"users":5,"roles":{}}',
  '{"enabled":true,"revision":1,"users":[],"roles":[{"name":"x"}]}',
  '{"enabled":true,"revision":1,"users":[null],"roles":[]}',
];

describe('records', () => {
  test.each([
    '"sinceMs":1e300',
    '"heldSinceMs":-1e16',
    '"heldSinceMs":9000000000000000',
    '"sinceMs":1e999,"tokenOffset":-1e999,"epoch":0.5,"generation":1e999',
  ])('a lock request with %s is reported as an ordinary holder', async (fields) => {
    const { url, kv, connectAs } = await serveMemory();
    const { token } = await (await connectAs('holder')).acquire('seat');
    const { key, lease } = (await kv.range({ key: utf8('seat/'), end: utf8('seat0') })).kvs[0]!;
    const value = utf8(`{"holdfast":"exclusive",${fields}}`);
    await kv.txn({ success: [{ type: 'put', key, lease, value }] });
    const client = await connectAs('waiter');
    await expect(client.acquire('seat', { waitTimeout: 0 })).rejects.toMatchObject({
      code: 'not-acquired',
    });
    expect((await client.inspect('seat')).holder).toMatchObject({ token, generation: 0 });
    const response = await fetch(`${url.replace('etcd', 'http')}/v1/locks/acquire`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', 'idempotency-key': crypto.randomUUID() },
      body: JSON.stringify({ name: 'seat' }),
    });
    expect(await response.json()).toMatchObject({ status: 409, code: 'not-acquired' });
  });

  test('a crafted record is refused without a crash: a server does not start on one', async () => {
    for (const record of CRAFTED) {
      const kv = await openMemoryKv();
      await kv.txn({ success: [{ type: 'put', key: ACCESS_KEY, value: utf8(record) }] });
      await expect(serve({ kv, listen: { port: 0 } })).rejects.toMatchObject({
        code: 'corrupt',
      });
      await kv.close();
    }
  });

  test('a crafted record is refused without a crash: a running server refuses calls until it is repaired', async () => {
    await using fixture = await (await ServerFixture.open()).withAccessControl();
    const before = fixture.server.backend.access.state;
    const { value } = (await fixture.kv.range({ key: ACCESS_KEY })).kvs[0]!;
    for (const record of CRAFTED) {
      await fixture.kv.txn({
        success: [{ type: 'put', key: ACCESS_KEY, value: utf8(record) }],
      });
    }
    const ask = () =>
      fixture
        .client()
        .unary(KVService.Range, { key: utf8('a') })
        .catch(String);
    expect(await ask()).toContain('no leader');
    expect(fixture.logged.join()).toContain('The stored record of users and roles is corrupt');
    await fixture.kv.txn({ success: [{ type: 'put', key: ACCESS_KEY, value }] });
    await expect.poll(ask, { timeout: 20_000 }).toContain('user name is empty');
    expect(fixture.server.backend.access.state).toBe(before);
  });

  test('replacing users and roles with random bytes never disables access control', async () => {
    const random = seededRandom(20_260);
    for (let round = 0; round < 200; round++) {
      const value = Uint8Array.from({ length: random.integer(0, 60) }, () =>
        random.integer(0, 256),
      );
      const kv = await openMemoryKv();
      await kv.txn({ success: [{ type: 'put', key: ACCESS_KEY, value }] });
      const started = await serve({ kv, listen: { port: 0 } }).catch((error: unknown) => error);
      expect(HoldfastError.is(started, 'corrupt')).toBe(true);
      await kv.close();
    }
  });

  test('users can reach neither the record nor another tenant through their own keys', async () => {
    await using fixture = await ServerFixture.open();
    const client = fixture.client();
    await client.unary(AuthService.RoleAdd, { name: 'x' });
    for (const key of [ACCESS_KEY, Uint8Array.of(0), utf8('\0t/a/k/x')]) {
      await expect(client.unary(KVService.Put, { key })).rejects.toMatchObject({
        code: 'invalid-argument',
      });
    }
    const everything = { key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0) };
    expect((await client.unary(KVService.Range, everything)).kvs).toEqual([]);
    await client.unary(KVService.DeleteRange, everything);
    expect(fixture.server.backend.access.state.roles.has('x')).toBe(true);
    expect((await fixture.kv.range({ key: ACCESS_KEY })).kvs).toHaveLength(1);
  });
});

describe('directories', () => {
  test.each([
    { directoryMode: 0o700, fileMode: 0o600 },
    { directoryMode: 0o755, fileMode: 0o600 },
    { directoryMode: 0o770, fileMode: 0o660 },
  ])('of mode $directoryMode hold files that no other user can read', async (modes) => {
    const path = join(directory, 'data');
    mkdirSync(path);
    chmodSync(path, modes.directoryMode);
    const umask = process.umask(0);
    try {
      const kv = await openFileKv(path, { checkpointEveryBytes: 1 });
      await kv.txn({ success: [{ type: 'put', key: utf8('a'), value: utf8('b') }] });
      const files = readdirSync(path).filter((name) => !name.startsWith('owner-'));
      expect(files.length).toBeGreaterThan(3);
      for (const name of files) {
        // A checkpoint is written in the background, and renames or removes files.
        const stats = statSync(join(path, name), { throwIfNoEntry: false });
        if (stats) expect([name, stats.mode & 0o777]).toEqual([name, modes.fileMode]);
      }
      await kv.close();
    } finally {
      process.umask(umask);
    }
  });
});
