/** Tests Web Locks and owned locks across two processes, on each backend. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { installed } from '#support/servers/daemon.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { RECHECK_MS } from '../../../packages/holdfast/src/backend/database/listener.ts';
import { guardFiles } from '../../../packages/holdfast/src/guard/file/index.ts';
import {
  connect,
  type GrantRecord,
  type LockClient,
} from '../../../packages/holdfast/src/index.ts';
import { webLocks } from '../../../packages/holdfast/src/integrations/web-locks/index.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import type { Actions } from './peer.ts';

async function startDirectory() {
  const url = mkdtempSync(join(tmpdir(), 'holdfast-interfaces-'));
  return { url, stop: () => rmSync(url, { recursive: true, force: true }) };
}

const BACKENDS = [
  ['a directory', [], startDirectory],
  ['PostgreSQL (needs it)', postgresCommands, startPostgres],
  ['Redis (needs it)', ['redis-server'], startRedis],
  ['etcd (needs it)', ['etcd'], startEtcd],
] as const;

for (const [title, programs, start] of BACKENDS) {
  describe.skipIf(!installed(...programs))(`on ${title}`, () => {
    const closing: (() => unknown)[] = [];
    let lockClient: LockClient;
    let child: ChildProcess;

    beforeAll(async () => {
      const server = await start();
      closing.push(() => server.stop());
      const url = server.url.replace('http:', 'etcd:');
      lockClient = await connect(url, { holder: 'test' });
      child = fork(join(import.meta.dirname, 'peer.ts'), [url], { execArgv: SOURCE_FLAGS });
      closing.push(
        () => lockClient.close(),
        () => child.kill('SIGKILL'),
      );
      await once(child, 'message');
    });
    afterAll(async () => {
      for (const close of closing.reverse()) await close();
    });

    async function peer<A extends keyof Actions>(
      action: A,
      ...args: Parameters<Actions[A]>
    ): Promise<Awaited<ReturnType<Actions[A]>>> {
      child.send([action, args]);
      const [{ value, error }] = await once(child, 'message');
      if (error) throw new Error(error);
      return value;
    }

    test.each(['exclusive', 'shared'] as const)(
      'a holder is notified of a waiter in %s mode without having to poll',
      async (mode) => {
        const grant = await lockClient.acquire(`wanted-${mode}`);
        const wanted = grant.wanted();
        expect(await Promise.race([wanted, sleep(200, 'silent')])).toBe('silent');
        const next = peer('hold', grant.name, mode);
        expect(await Promise.race([wanted, sleep(RECHECK_MS / 2, 'silent')])).toBe(true);
        await Promise.all([grant.release(), next]);
      },
    );

    test("Web Locks: readers in two processes share a lock, and a writer waits until it's canceled", async () => {
      const [locks, name, cancel] = [webLocks(lockClient), '/read\0', new AbortController()];
      await peer('hold', name, 'shared');
      expect(await locks.request(name, { mode: 'shared' }, (lock) => lock.name)).toBe(name);
      expect(await locks.request(name, { ifAvailable: true }, (lock) => lock)).toBeNull();
      const writer = locks.request(name, { signal: cancel.signal }, () => {});
      const { held, pending } = await locks.query();
      expect(held).toContainEqual({ name, mode: 'shared', clientId: 'peer' });
      expect(pending).toEqual([{ name, mode: 'exclusive', clientId: 'test' }]);
      cancel.abort('enough');
      await expect(writer).rejects.toBe('enough');
    });

    test('Web Locks: `steal` jumps the queue, and tokens still increase', async () => {
      const locks = webLocks(lockClient);
      await peer('hold', 'line', 'exclusive');
      const ran: number[] = [];
      const run = (steal: boolean) =>
        locks.request('line', { steal }, ({ token }) => ran.push(token));
      const waiters = [run(false), run(false), run(false)];
      expect((await locks.query()).pending).toHaveLength(3);
      expect(await run(true)).toBe(1);
      await Promise.all(waiters);
      expect(ran).toHaveLength(4);
      expect(ran).toEqual(ran.toSorted((a, b) => a - b));
    });

    test.each([
      ['a guard rejects the process whose lock was stolen', true, ['stale-token', 'thief']],
      ['control: if the thief bypasses the guard, its write is lost', false, ['written', 'peer']],
    ])('Web Locks: %s', async (_, isGuarded, expected) => {
      const folder = temporaryDirectory();
      const file = join(folder, 'file');
      await using files = await guardFiles(folder, { lock: 'file', kind: 'read-write-lock' });
      const old = await peer('hold', 'file', 'exclusive');
      await webLocks(lockClient).request('file', { steal: true }, ({ grant }) =>
        isGuarded
          ? files.withFence(grant, (dir) => dir.write('file', 'thief'))
          : writeFileSync(file, 'thief'),
      );
      const late = await peer('write', folder, 'file', old).then(
        () => 'written',
        (error) => error.message,
      );
      expect([late, readFileSync(file, 'utf8')]).toEqual(expected);
    });

    test("a guard accepts an owned lock's grant across renewals until the next owner arrives", async () => {
      await using files = await guardFiles(temporaryDirectory(), {
        locks: lockClient,
        lock: 'cart',
      });
      const write = ([grant]: GrantRecord[]) =>
        files.withFence(grant!, (dir) => dir.write('cart', ''));
      const terms = { owner: 'first', ttl: null };
      const first = await lockClient.ownedLocks.acquire('cart', terms);
      await write(await lockClient.ownedLocks.renew('cart', terms));
      await write(first);
      await lockClient.ownedLocks.release('cart', { owner: 'first' });
      await write(await lockClient.ownedLocks.acquire('cart', { ...terms, owner: 'second' }));
      await expect(write(first)).rejects.toMatchObject({ code: 'stale-token' });
    });
  });
}
