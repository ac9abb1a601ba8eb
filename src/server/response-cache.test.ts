/** The cache of encoded responses: it spares repeated reads, and never returns stale data. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { ServerFixture } from '../../test/security/server-fixture.ts';
import { text, utf8 } from '../base/bytes.ts';
import { openFileEngine } from '../engine/file/engine.ts';
import { openMemoryEngine } from '../engine/memory/engine.ts';
import { eventually } from '../testing/waiting.ts';
import { KVService, LeaseService } from '../wire/messages/methods.ts';
import type { GrpcClient } from '../wire/net/client/grpc-client.ts';

const KEY = utf8('leader');

describe.each(['memory', 'file'])('on %s', (kind) => {
  let directory: string;
  let fixture: ServerFixture;
  let client: GrpcClient;
  const engineRange = vi.fn();

  beforeEach(async () => {
    directory = mkdtempSync(join(tmpdir(), 'holdfast-again-'));
    const engine = await (kind === 'memory' ? openMemoryEngine() : openFileEngine(directory));
    const { range } = engine.synchronous;
    Object.assign(engine.synchronous, {
      range: (request: Parameters<typeof range>[0]) => {
        engineRange();
        return range(request);
      },
    });
    fixture = await ServerFixture.open({ engine });
    client = fixture.client();
    engineRange.mockClear();
  });
  afterEach(async () => {
    const { engine } = fixture.server.backend;
    await fixture[Symbol.asyncDispose]();
    await engine.close();
    rmSync(directory, { recursive: true, force: true });
  });

  const put = (value: string, lease = 0n): Promise<unknown> =>
    client.unary(KVService.Put, { key: KEY, value: utf8(value), lease });
  const read = async (revision = 0): Promise<string> => {
    const { kvs, header } = await client.unary(KVService.Range, { key: KEY, revision });
    return `${kvs.map(({ value }) => text(value))} at ${header!.revision}`;
  };

  test('a repeated read does not reach the engine', async () => {
    await put('ann');
    for (let i = 0; i < 10; i++) expect(await read()).toBe('ann at 2');
    expect(engineRange).toHaveBeenCalledTimes(1);
  });

  test('a read after a write sees its revision, also after a write to another key', async () => {
    for (let revision = 2; revision < 200; revision += 2) {
      await put(`v${revision}`);
      expect(await read()).toBe(`v${revision} at ${revision}`);
      await client.unary(KVService.Put, { key: utf8('other') });
      expect(await read()).toBe(`v${revision} at ${revision + 1}`);
    }
  });

  test('a key whose lease expired is not returned', async () => {
    const { ID } = await client.unary(LeaseService.LeaseGrant, { TTL: 1 });
    await put('ann', ID);
    expect(await read()).toBe('ann at 2');
    await eventually(async () => (await read()) === ' at 3', 'the lease to end');
  });

  test('a read at a compacted revision fails', async () => {
    await put('ann');
    await put('bob');
    expect(await read(2)).toBe('ann at 3');
    await client.unary(KVService.Compact, { revision: 3 });
    await expect(read(2)).rejects.toMatchObject({ code: 'compacted' });
  });

  test('with access control on, a cached response does not reach users without permission', async () => {
    await put('ann');
    expect(await read()).toBe('ann at 2');
    await fixture.withAccessControl();
    await expect(read()).rejects.toMatchObject({ code: 'unauthenticated' });
    const ann = await fixture.as('ann');
    await expect(ann.unary(KVService.Range, { key: KEY })).rejects.toMatchObject({
      code: 'permission-denied',
    });
  });
});
