/** Tests how several backends share one directory, and how a guest takes over from its owner. */

import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { createConnection } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { lockRequest, put, SESSION, versions } from '#support/directory.ts';
import { bundled } from '../../../../../scripts/bundled.ts';
import { connect } from '../../client/client.ts';
import { SPARE_JOURNAL } from '../../storage/file/files.ts';
import { ownerOf } from '../../storage/file/owner.ts';
import type { Backend } from '../contract.ts';
import { Machine } from '../local/machine.ts';
import { DirectoryBackend } from './backend.ts';
import type { DirectoryOptions } from './options.ts';

let directory: string;
const opened: Backend[] = [];
const children: ChildProcess[] = [];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-shared-'));
});

afterEach(async () => {
  for (const child of children.splice(0)) child.kill('SIGKILL');
  for (const backend of opened.splice(0).reverse()) await backend.close();
  rmSync(directory, { recursive: true, force: true });
});

async function member(options?: DirectoryOptions): Promise<DirectoryBackend> {
  const backend = await DirectoryBackend.open(directory, options);
  opened.push(backend);
  return backend;
}

const keys = async (backend: Backend): Promise<string[]> => [...(await versions(backend)).keys()];

/** Starts a process that owns the directory, writes the key `mine`, and then waits. */
async function ownerElsewhere(): Promise<ChildProcess> {
  const script = `
    import { openBackend } from ${JSON.stringify(bundled('packages/holdfast/src/backend/open.ts'))};
    const backend = await openBackend(${JSON.stringify(`file:${directory}`)});
    const { id: session } = await backend.open(${JSON.stringify(SESSION)});
    const write = { type: 'write', expect: [], holds: [], changes: [{ key: 'mine', value: '' }] };
    await backend.apply({ session, number: 1, operations: [write] });
    console.log('there');
    setInterval(() => {}, 1_000);`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], {
    stdio: ['ignore', 'pipe', 'inherit'],
    cwd: new URL('../../../../..', import.meta.url).pathname,
  });
  children.push(child);
  await once(child.stdout!, 'data');
  return child;
}

describe('two backends on one directory', () => {
  test("the first backend becomes the store's owner, and the second connects to it as a guest", async () => {
    const [first, second] = [await member(), await member()];
    expect([first.role, second.role]).toEqual(['owner', 'guest']);
    await put(first, 'a');
    await put(second, 'b');
    expect(await keys(first)).toEqual(['a', 'b']);
    expect(await keys(second)).toEqual(['a', 'b']);
  });

  test('a value larger than a journal segment can be sent over the socket, and survives a takeover', async () => {
    const [owner, guest] = [await member(), await member()];
    const value = '\u0001\n€😀'.repeat(110_000);
    await put(guest, 'large', value);
    await put(guest, 'small');
    await owner.close();
    expect((await guest.records({ exactly: ['large'] })).items[0]?.value === value).toBe(true);
    expect(await keys(guest)).toEqual(['large', 'small']);
  });

  test('a batch is applied once if the owner exits before it can respond', async () => {
    const [first, second] = [await member(), await member()];
    const { id: session } = await second.open(SESSION);
    const { apply } = Machine.prototype;
    using applied = vi.spyOn(Machine.prototype, 'apply');
    applied.mockImplementationOnce(function (this: Machine, ...args) {
      // Close the guest's connection before the owner can respond.
      void first.close();
      return apply.apply(this, args);
    });
    const results = await second.apply({ session, number: 1, operations: [lockRequest('a')] });
    expect(applied.mock.results.map(({ value }) => value)).toEqual([results, results]);
    expect((await second.queues({ exactly: ['a'] })).items).toMatchObject([
      { holders: [{ session }], waiters: [] },
    ]);
  });

  test('recover when an internal error stops the store', async () => {
    const [first, second] = [await member(), await member()];
    const fail = (): never => {
      throw new TypeError('x is not a function');
    };
    using fault = vi.spyOn(Machine.prototype, 'apply').mockImplementationOnce(fail);
    await put(first, 'a');
    fault.mockImplementation(fail);
    await expect(put(first, 'b')).rejects.toMatchObject({ code: 'internal', outcome: 'unknown' });
    expect(await keys(second)).toEqual(['a']);
  });

  test('waiters keep their order when the owner leaves', async () => {
    const owner = await member();
    await using locks = await connect(directory);
    const grant = await locks.acquire('a');
    const order: number[] = [];
    const runs = [1, 2, 3].map((number) => locks.withLock('a', () => order.push(number)));
    await expect.poll(async () => (await locks.inspect('a')).waiters).toHaveLength(3);
    await owner.close();
    await grant.release();
    await Promise.all(runs);
    expect(order).toEqual([1, 2, 3]);
  });

  test.each(['{', 'null', '{"type":"call","method":"none"}'])(
    'the invalid message %s only closes the connection that sent it',
    async (line) => {
      const [, guest] = [await member(), await member()];
      const socket = createConnection(join(directory, ownerOf(directory)!.socket));
      socket.write(`${line}\n`);
      await once(socket, 'close');
      await put(guest, 'a');
      expect(ownerOf(directory)?.term).toBe(1);
    },
  );

  test('exactly one of several guests becomes the new owner', async () => {
    const backends = [await member(), await member(), await member(), await member()];
    await backends[0]!.close();
    const rest = backends.slice(1);
    await Promise.all(rest.map((backend) => put(backend, 'a')));
    const roles = rest.map(({ role }) => role);
    expect(roles.sort()).toEqual(['guest', 'guest', 'owner']);
  });

  test('a closed backend rejects calls instead of reopening the directory', async () => {
    const [first, second] = [await member(), await member()];
    await second.close();
    await expect(put(second, 'a')).rejects.toMatchObject({ code: 'closed' });
    await first.close();
    await expect(first.status()).rejects.toMatchObject({ code: 'closed' });
  });

  test('a batch with an already aborted signal is rejected and changes nothing', async () => {
    const backend = await member();
    const { id: session } = await backend.open(SESSION);
    const applying = backend.apply(
      { session, number: 1, operations: [lockRequest('a')] },
      AbortSignal.abort(),
    );
    await expect(applying).rejects.toMatchObject({ code: 'cancelled', outcome: 'rejected' });
    expect((await backend.queues({ exactly: ['a'] })).items).toEqual([]);
  });

  test('owner and guest save the same backup', async () => {
    const [first, second] = [await member(), await member()];
    await put(first, 'a', 'x'.repeat(100_000));
    const backup = await buffer(first.backup());
    expect(backup.length).toBeGreaterThan(100_000);
    expect(backup.equals(await buffer(second.backup()))).toBe(true);
  });

  test('only the current user can connect to the socket and read the data', async () => {
    await member();
    const names = readdirSync(directory).filter((name) => !name.startsWith('owner-'));
    for (const name of names) expect(statSync(join(directory, name)).mode & 0o077).toBe(0);
  });
});

describe("a store's owner in another process", () => {
  test("is replaced immediately when it's killed, without losing acknowledged writes", async () => {
    const child = await ownerElsewhere();
    // With the default timeout, the test would also pass if the guest merely waited for it to
    // expire.
    const guest = await member({ ownerTimeout: '10m' });
    expect(guest.role).toBe('guest');
    expect(await keys(guest)).toEqual(['mine']);
    child.kill('SIGKILL');
    await once(child, 'exit');
    expect(await keys(guest)).toEqual(['mine']);
    expect(guest.role).toBe('owner');
  });

  test('can be replaced once a damaged file that blocked the takeover is repaired', async () => {
    const child = await ownerElsewhere();
    const guest = await member();
    const progressFile = join(directory, 'epoch');
    const sound = readFileSync(progressFile);
    writeFileSync(progressFile, 'damaged');
    child.kill('SIGKILL');
    await once(child, 'exit');
    const calls = await Promise.allSettled(Array.from({ length: 5 }, () => keys(guest)));
    for (const call of calls) expect(call).toMatchObject({ reason: { code: 'corrupt' } });
    writeFileSync(progressFile, sound);
    // A later call must not get the error of the earlier attempt.
    expect(await keys(guest)).toEqual(['mine']);
    expect(guest.role).toBe('owner');
  });

  test('can still be replaced by a later call after a takeover fails halfway', async () => {
    const child = await ownerElsewhere();
    const guest = await member();
    const before = ownerOf(directory)?.term;
    // The next owner can't create the journal segment that it needs, so it takes ownership but then
    // fails to open the store.
    const reserved = join(directory, SPARE_JOURNAL);
    await expect.poll(() => existsSync(reserved)).toBe(true);
    rmSync(reserved);
    const obstacle = join(directory, 'draft-journal-2-1');
    mkdirSync(obstacle);
    child.kill('SIGKILL');
    await once(child, 'exit');
    await expect(keys(guest)).rejects.toMatchObject({ code: 'storage-failed' });
    expect(ownerOf(directory)?.term).not.toBe(before);
    rmSync(obstacle, { recursive: true });
    expect(await keys(guest)).toEqual(['mine']);
  });

  test('can be killed without this process losing its lock or its token', async () => {
    const child = await ownerElsewhere();
    await using client = await connect(`file:${directory}`, { ttl: 5_000 });
    const grant = await client.acquire('thing');
    child.kill('SIGKILL');
    await once(child, 'exit');
    expect(await client.tryAcquire('thing')).toBeUndefined();
    grant.ensureHeld();
    expect((await client.inspect('thing')).holder?.token).toBe(grant.token);
    await grant.release();
    const next = await client.acquire('thing');
    expect(next.token).toBeGreaterThan(grant.token);
  });
});
