/** Tests how guards handle real grants from a lock client. */

import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, test, vi } from 'vitest';
import { markOf } from '#support/marks.ts';
import { MemoryMarks } from '#support/memory-marks.ts';
import { runOnce } from '#support/schedules.ts';
import { ObjectServer } from '#support/servers/object-server.ts';
import { ManualClock } from '../src/base/clock.ts';
import { connect, type LockClient } from '../src/client/client.ts';
import { type FileGuard, guardFiles } from '../src/guard/file/index.ts';
import { HttpGuard } from '../src/guard/http/guard.ts';
import { guardHttp } from '../src/guard/http/index.ts';
import type { RejectEvent } from '../src/guard/index.ts';
import { guardObjects } from '../src/guard/object/index.ts';

let root: string;
let client: LockClient;
beforeEach(async () => {
  root = mkdtempSync(join(tmpdir(), 'holdfast-grant-'));
  client = await connect('memory:');
  // Use up the first token, because `markOf` can't tell it apart from having no high-water mark.
  await client.withLock('first', () => {});
});
afterEach(async () => {
  await client.close();
  rmSync(root, { recursive: true, force: true });
});

const orders = (): Promise<FileGuard> => guardFiles(root, { lock: 'orders/{name}' });

describe("a grant that's presented to a guard", () => {
  it('is rejected after a write under a newer grant, even when serialized', async () => {
    await using directory = await orders();
    const first = await client.acquire('orders/42');
    const texts = [String(first), JSON.stringify(first)];
    for (const text of texts) await directory.withFence(text, (dir) => dir.write('42.json', 'one'));
    await first.release();
    const second = await client.acquire('orders/42');
    await directory.withFence(second, (dir) => dir.write('42.json', 'two'));
    for (const text of texts) {
      await expect(
        directory.withFence(text, (dir) => dir.write('42.json', 'late')),
      ).rejects.toMatchObject({
        code: 'stale-token',
        details: { token: first.token, mark: second.token },
      });
    }
  });

  it('can be a scheduled run, its string, or its JSON', async () => {
    await using directory = await guardFiles(root, { lock: 'billing' });
    let logged = '';
    const { state, token } = await runOnce(client, 'billing', async (run) => {
      logged = JSON.stringify(run);
      for (const one of [run, String(run), logged])
        await directory.withFence(one, (dir) => dir.write('bills', 'text'));
    });
    expect(state).toBe('completed');
    expect(JSON.parse(logged)).toMatchObject({ name: 'billing', attempt: 1, token });
  });

  it("isn't rejected because of a newer token for a different lock", async () => {
    await using single = await guardFiles(join(root, 'single'), { lock: 'all' });
    await using directory = await orders();
    const older = await client.acquire('orders/42');
    const newer = await client.acquire('orders/43');
    await directory.withFence(newer, (dir) => dir.write('43.json', 'new'));
    await directory.withFence(older, (dir) => dir.write('42.json', 'old'));
    expect(await markOf(directory.fence, { lock: 'orders/42' })).toBe(older.token);
    // Control: if one lock protects both files, the older token is stale.
    await single.withFence({ lock: 'all', token: newer.token }, (dir) =>
      dir.write('43.json', 'new'),
    );
    const stale = single.withFence({ lock: 'all', token: older.token }, (dir) =>
      dir.write('42.json', 'old'),
    );
    await expect(stale).rejects.toMatchObject({ code: 'stale-token' });
  });

  it("is rejected if it's for a different lock than the guard requires", async () => {
    await using directory = await orders();
    const grant = await client.acquire('orders/43');
    await expect(
      directory.withFence(grant, (dir) => dir.write('42.json', 'x')),
    ).rejects.toMatchObject({
      code: 'wrong-lock',
      message: expect.stringContaining('"orders/42"'),
    });
    const permit = await client.semaphore('orders/42', 1).acquire();
    await expect(
      directory.withFence(permit, (dir) => dir.write('42.json', 'x')),
    ).rejects.toMatchObject({
      code: 'wrong-lock',
    });
  });

  it('is rejected after its release, for example after a forgotten await', async () => {
    await using directory = await orders();
    let late: Promise<void> | undefined;
    await client.withLock('orders/42', (grant) => {
      late = directory.withFence(grant, (dir) => dir.write('42.json', 'late'));
      late.catch(() => {});
    });
    await expect(late).rejects.toMatchObject({ code: 'lock-lost' });
    const grant = await client.acquire('orders/42');
    await grant.release();
    for (const text of [String(grant), JSON.stringify({ grant })]) {
      const written = directory.withFence(text, (dir) => dir.write('42.json', 'late'));
      await expect(written).rejects.toMatchObject({ code: 'lock-lost' });
    }
    expect(existsSync(join(root, '42.json'))).toBe(false);
  });

  it("includes its client's namespace in the lock's name", async () => {
    await using shop = await connect(client.backend, { namespace: 'shop/' });
    await using directory = await guardFiles(root, { lock: 'shop/örders/{name}' });
    const grant = await shop.acquire('örders/ä');
    expect(String(grant)).toMatch(/^[ -~]+$/);
    await directory.withFence(String(grant), (dir) => dir.write('ä.json', 'x'));
  });

  it('can write the files of several locks in one commit if it holds all of them', async () => {
    await using directory = await orders();
    const both = await client.acquire(['orders/1', 'orders/2']);
    const changes = (['1.json', '2.json'] as const).map(
      (path) => ({ type: 'write', path, data: 'x' }) as const,
    );
    await directory.withFence(both, (dir) => dir.commit(changes));
    expect(await markOf(directory.fence, { lock: 'orders/2' })).toBe(both.token);
    const one = { lock: 'orders/1', token: both.token };
    await expect(directory.withFence(one, (dir) => dir.commit(changes))).rejects.toMatchObject({
      code: 'wrong-lock',
    });
  });

  it("can read but not write if it's a read lock", async () => {
    const lock = client.readWriteLock('report');
    const options = { lock: 'report', kind: 'read-write-lock' } as const;
    await using directory = await guardFiles(root, options);
    const writer = await lock.acquire('write');
    await directory.withFence(writer, (dir) => dir.write('f', 'x'));
    const late = String(writer);
    await writer.release();
    const [one, two] = [await lock.acquire('read'), await lock.acquire('read')];
    for (const reader of [two, one])
      expect(String(await directory.withFence(reader, (dir) => dir.read('f')))).toBe('x');
    await expect(directory.withFence(one, (dir) => dir.write('f', 'y'))).rejects.toThrow(
      'only allows reading',
    );
    const { kind, token } = one;
    for (const mode of [undefined, 'Read'] as never[]) {
      const unclear = directory.withFence({ lock: 'report', kind, mode, token }, (dir) =>
        dir.write('f', 'y'),
      );
      await expect(unclear).rejects.toMatchObject({ code: 'invalid-token' });
    }
    const http = new HttpGuard(new MemoryMarks(), options);
    const request = { headers: { 'holdfast-token': String(token) } };
    await expect(http.withFence(request, async () => {}, { resource: 'report' })).rejects.toThrow(
      'must include its mode',
    );
    await expect(directory.withFence(late, (dir) => dir.write('f', 'y'))).rejects.toMatchObject({
      code: 'stale-token',
    });
  });

  it("is only compared with grants for the same permit if it's from a semaphore", async () => {
    await using directory = await guardFiles(root, { lock: 'seats', kind: 'semaphore' });
    const seats = client.semaphore('seats', 2);
    const [one, two] = [await seats.acquire(), await seats.acquire()];
    for (const permit of [two, one])
      await directory.withFence(permit, (dir) => dir.write(`${permit.slot}`, 'x'));
    const late = String(one);
    await one.release();
    const next = await seats.acquire();
    await directory.withFence(next, (dir) => dir.write(`${next.slot}`, 'y'));
    await expect(directory.withFence(late, (dir) => dir.write('0', 'z'))).rejects.toMatchObject({
      code: 'stale-token',
    });
  });

  it("is rejected if it's from another backend and both backend IDs are known", async () => {
    await using directory = await orders();
    const show = (backendId: string) => ({ lock: 'orders/42', token: 5, backendId });
    await directory.withFence(show('a'), (dir) => dir.write('42.json', 'x'));
    await expect(
      directory.withFence(show('b'), (dir) => dir.write('42.json', 'y')),
    ).rejects.toMatchObject({
      code: 'backend-mismatch',
    });
  });

  it("is rejected after a backend restore until tokens are advanced past the guard's high-water mark", async () => {
    const marks: number[] = [];
    await using directory = await guardFiles(root, {
      lock: 'file',
      onReject: ({ mark }) => marks.push(mark!),
    });
    // Write with a token that the backend issued before it was restored from an old backup.
    await directory.withFence({ lock: 'file', token: 900_000 }, (dir) =>
      dir.write('f', 'before the restore'),
    );
    const grant = await client.acquire('file');
    await expect(directory.withFence(grant, (dir) => dir.write('f', 'x'))).rejects.toMatchObject({
      code: 'stale-token',
    });
    expect(marks).toEqual([900_000]);
    const { epoch } = await client.backend.status();
    await client.backend.beginEpoch({ after: epoch, above: marks[0]! });
    await grant.release();
    const next = await client.acquire('file');
    await directory.withFence(next, (dir) => dir.write('f', 'after'));
    expect(readFileSync(join(root, 'f'), 'utf8')).toBe('after');
  });
});

describe('withLock', () => {
  const open = (more = {}) => guardFiles(root, { locks: client, lock: '{name}', ...more });

  it('provides a handle that stops working once the callback finishes', async () => {
    await using files = await open();
    const dir = await files.withLock('a', (handle) => handle);
    await expect(dir.write('a', 'x')).rejects.toMatchObject({ code: 'closed' });
    await expect(dir.read('a')).rejects.toMatchObject({ code: 'closed' });
  });

  it.each([false, true])(
    '`withFence` has an unknown outcome if a write in its callback is stale (after an earlier write: %s)',
    async (hasWritten) => {
      await using files = await open();
      const late = files.withFence({ lock: 'a', token: 1 }, async (dir) => {
        if (hasWritten) await dir.write('a', 'first');
        await files.fence({ lock: 'a', token: 2 });
        const write = dir.write('a', 'late');
        await expect(write).rejects.toMatchObject({ outcome: 'rejected' });
        await write;
      });
      await expect(late).rejects.toMatchObject({ code: 'stale-token', outcome: 'unknown' });
    },
  );

  it('reports the outcome `rejected` if the guard rejects the token before the callback starts', async () => {
    await using files = await open();
    await files.fence({ lock: 'a', token: 2 ** 52 });
    await expect(files.withLock('a', () => {})).rejects.toMatchObject({
      code: 'stale-token',
      outcome: 'rejected',
    });
  });

  it('reports each rejection once to `onReject` and to the client, along with its token', async () => {
    const events: RejectEvent[] = [];
    const reported = vi.spyOn(client, 'reportRejection');
    await using files = await open({ onReject: (event: RejectEvent) => events.push(event) });
    const token = await files.withLock('a', async (dir, grant) => {
      await dir.write('b', 'x').catch(() => {});
      await files.fence({ lock: 'b', token: grant.token, backendId: 'other' }).catch(() => {});
      await grant.release();
      await dir.write('a', 'x').catch(() => {});
      await files.fence(grant).catch(() => {});
      return grant.token;
    });
    const codes = ['wrong-lock', 'backend-mismatch', 'lock-lost', 'lock-lost'];
    expect(events).toMatchObject(codes.map((code) => ({ token, error: { code } })));
    expect(reported.mock.calls.flat()).toEqual(events);
  });

  it('reports the outcome `unknown` for a stale token if the callback already wrote through another guard', async () => {
    await using files = await guardFiles(join(root, 'state'), { locks: client, lock: 'a' });
    await using ledger = await guardFiles(join(root, 'ledger'), { lock: 'a' });
    const work = files.withLock('a', async (dir, grant) => {
      await ledger.withFence(grant, (other) => other.append('log', 'paid'));
      await files.withFence({ lock: 'a', token: grant.token + 1 }, () => {});
      await dir.write('state', 'paid');
    });
    await expect(work).rejects.toMatchObject({ code: 'stale-token', outcome: 'unknown' });
  });

  it.each(['read-write-lock', 'semaphore'] as const)(
    'throws an error that suggests `withFence` if the guard is for a %s',
    async (kind) => {
      await using files = await open({ kind });
      await expect(files.withLock('a', () => {})).rejects.toThrow(
        'call `withFence(grant, callback)`',
      );
    },
  );

  it('retries with a new token if the guard says that its token is too old', async () => {
    const clock = new ManualClock({ wallMs: Date.now() });
    const codes: string[] = [];
    await using files = await open({
      clock,
      markRetention: '1s',
      onReject: ({ error }: RejectEvent) => codes.push(error.code),
    });
    const holder = await client.acquire('a');
    const waiter = files.withLock('a', (_, { token }) => token);
    await files.withLock('b', () => {});
    const forgotten = await files.withLock('b', (_, { token }) => token);
    clock.advance(2_000);
    await files.withLock('c', () => {});
    await holder.release();
    expect(await waiter).toBeGreaterThan(forgotten);
    expect(codes).toEqual(['token-too-old']);
  });
});

test("one guard's `markRetention` doesn't affect another guard that shares its directory", async () => {
  const clock = new ManualClock({ wallMs: Date.now() });
  await using forgetful = await guardHttp(root, { clock, markRetention: '1s' });
  await using config = await guardHttp(root, { clock, lock: 'leader' });
  const put = (guard: typeof config, token: number, resource: string) =>
    guard
      .withFence({ method: 'PUT', headers: { 'holdfast-token': `${token}` } }, async () => 'ok', {
        resource,
      })
      .catch(({ code }) => code);
  await put(config, 5, 'old');
  await put(forgetful, 10, 'orders/1');
  clock.advance(2_000);
  await put(forgetful, 11, 'orders/2');
  expect(await put(forgetful, 9, 'orders/1')).toBe('token-too-old');
  for (const resource of ['old', 'new']) {
    expect(await put(config, 4, resource)).toBe('stale-token');
    expect(await put(config, 5, resource)).toBe('ok');
  }
});

describe('reopening a guard with a different lock', () => {
  it('fails for both files and object stores', async () => {
    await (await orders()).close();
    await (await orders()).close();
    for (const options of [{ lock: 'orders' }, { lock: 'orders/{name}', kind: 'semaphore' }]) {
      await expect(guardFiles(root, options as { lock: string })).rejects.toMatchObject({
        code: 'invalid-argument',
        message: expect.stringContaining('"orders/{name}"'),
      });
    }
    await expect(guardFiles(root, {} as never)).rejects.toThrow('say which lock');
    const server = await ObjectServer.start();
    try {
      const store = { url: server.url };
      await guardObjects(store, { lock: 'reports/{name}' });
      await guardObjects(store, { lock: 'reports/{name}' });
      await expect(guardObjects(store, { lock: 'x' })).rejects.toThrow('"reports/{name}"');
    } finally {
      await server.close();
    }
  });
});

test('an HTTP guard accepts a serialized grant, and rejects a grant for another lock', async () => {
  const guard = new HttpGuard(new MemoryMarks());
  const grant = await client.acquire('orders/42');
  const request = { headers: { 'holdfast-token': String(grant) } };
  const work = async (): Promise<string> => 'done';
  expect(await guard.withFence(request, work, { resource: 'orders/42' })).toBe('done');
  const refused = guard.withFence(request, work, { resource: 'orders/43' });
  await expect(refused).rejects.toMatchObject({ code: 'wrong-lock' });
});
