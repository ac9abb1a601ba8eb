/** What users and operators do with locks that are stored in MariaDB, MySQL, or MongoDB. */
import { execFile } from 'node:child_process';
import { cpSync, rmSync } from 'node:fs';
import { promisify } from 'node:util';
import { MongoClient } from 'mongodb';
import { createPool } from 'mysql2/promise';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { runCommand } from '#support/commands.ts';
import { temporaryDirectory } from '#support/directory.ts';
import { installed } from '#support/servers/daemon.ts';
import {
  type LockDatabase,
  listProducts,
  startLockDatabase,
} from '#support/servers/lock-databases.ts';
import { startRedis } from '#support/servers/redis.ts';
import { command as doctor } from '../../packages/holdfast/src/cli/doctor/doctor.ts';
import { command as ls } from '../../packages/holdfast/src/cli/locks/ls.ts';
import { command as advance } from '../../packages/holdfast/src/cli/store/advance.ts';
import { command as copy } from '../../packages/holdfast/src/cli/store/copy.ts';
import { createHoldfast as createOnMongo } from '../../packages/holdfast/src/database/mongodb/index.ts';
import { createHoldfast as createOnMysql } from '../../packages/holdfast/src/database/mysql/index.ts';
import { connect, type Holdfast, type HoldfastOptions } from '../../packages/holdfast/src/index.ts';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';

const nothing = (): void => {};

async function openApp(url: string, options: HoldfastOptions = {}): Promise<Holdfast<unknown>> {
  const all = { log: nothing, ...options };
  const client = url.startsWith('mysql:') ? createPool(url) : new MongoClient(url);
  onTestFinished(() => (client instanceof MongoClient ? client.close() : client.end()));
  const holdfast = await (client instanceof MongoClient
    ? createOnMongo(client.db(), all)
    : createOnMysql(client, all));
  onTestFinished(() => holdfast.close());
  return holdfast as Holdfast<unknown>;
}

async function openLocks(url: string) {
  const locks = await connect(url, { log: nothing });
  onTestFinished(() => locks.close());
  return locks;
}

async function emptyLocks(url: string): Promise<void> {
  if (url.startsWith('mysql:')) {
    const pool = createPool(url);
    await pool.query('truncate holdfast_locks').finally(() => pool.end());
  } else {
    await using client = new MongoClient(url);
    await client.db().collection('holdfast_locks').deleteMany();
  }
}

/** Takes a lock, makes a fenced write, and returns the token. */
function writeOnce(holdfast: Holdfast<unknown>): Promise<number> {
  return holdfast.locks.withLock('seat', (grant) => holdfast.withFence(grant, () => grant.token));
}

for (const { product, isSkipped } of listProducts()) {
  describe.skipIf(isSkipped)(`locks in ${product}`, () => {
    let database: LockDatabase;
    beforeAll(async () => {
      database = await startLockDatabase(product);
    }, 300_000);
    afterAll(() => database?.stop());

    test('are the same for createHoldfast, connect, and the CLI', async () => {
      const url = await database.createDatabase();
      const holdfast = await openApp(url, { holder: 'web-1' });
      const locks = await openLocks(url);
      vi.stubEnv('DATABASE_URL', url);
      onTestFinished(() => void vi.unstubAllEnvs());
      await holdfast.withLock('seats/7', async () => {
        expect(await locks.tryAcquire('seats/7')).toBeUndefined();
        expect((await runCommand(ls, [])).out).toMatch(/seats\/7 .*web-1/);
      });
      const { code, out } = await runCommand(doctor, []);
      expect(out).toMatch(/ok +storage[\s\S]*ok +latency/);
      expect(code).toBe(0);
    });

    test("aren't installed by doctor, or by a process that only runs jobs", async () => {
      const url = await database.createDatabase();
      await (await openApp(url)).defineJob('mail', nothing).enqueueAndWait(undefined);
      expect((await runCommand(doctor, ['--database', url])).out).toContain("doesn't store locks");
      await expect(connect(url, { backend: { create: false } })).rejects.toMatchObject({
        code: 'not-found',
      });
    });

    describe.skipIf(!installed('redis-server'))('in a database that has used Redis', () => {
      async function setUp() {
        const [url, redis] = [await database.createDatabase(), await startRedis()];
        onTestFinished(() => redis.stop());
        const old = await openApp(url, { locks: redis.url });
        const token = await writeOnce(old);
        await old.close();
        return { url, redisUrl: redis.url, token };
      }

      test('are rejected before a leader runs, while jobs still work', async () => {
        const forgetful = await openApp((await setUp()).url);
        const lead = vi.fn();
        await expect(forgetful.election('poller').lead(lead)).rejects.toMatchObject({
          code: 'backend-mismatch',
        });
        await expect(forgetful.withLock('seat', lead)).rejects.toMatchObject({
          code: 'backend-mismatch',
        });
        expect(lead).not.toHaveBeenCalled();
        expect(await forgetful.defineJob('mail', () => 'sent').enqueueAndWait(undefined)).toBe(
          'sent',
        );
      });

      test('work with higher tokens after store copy', async () => {
        const { url, redisUrl, token } = await setUp();
        expect(await runCommand(copy, [redisUrl, url])).toMatchObject({ code: 0, said: '' });
        expect(await writeOnce(await openApp(url))).toBeGreaterThan(token);
      });
    });

    test.skipIf(!installed('redis-server'))('can be moved to Redis with store copy', async () => {
      const [url, redis] = [await database.createDatabase(), await startRedis()];
      onTestFinished(() => redis.stop());
      const old = await openApp(url);
      const token = await writeOnce(old);
      await old.close();
      const { code, out, said } = await runCommand(copy, [url, redis.url]);
      expect(code).toBe(0);
      const [parameter] = /backendId=[\w-]+/.exec(out + said)!;
      const moved = await openApp(url, { locks: `${redis.url}?${parameter}` });
      expect(await writeOnce(moved)).toBeGreaterThan(token);
    });

    test('complete a burst of calls for one lock, and one for different locks', async () => {
      const locks = await openLocks(await database.createDatabase());
      const burst = (length: number, nameOf: (at: number) => string) =>
        Promise.all(
          Array.from({ length }, (_, at) => locks.withLock(nameOf(at), ({ token }) => token)),
        );
      const tokens = await burst(200, () => 'hot');
      expect(tokens).toEqual(tokens.toSorted((a, b) => a - b));
      expect(await burst(2_000, (at) => `seats/${at}`)).toHaveLength(2_000);
    }, 120_000);

    test('let a process exit without closing its client', async () => {
      const url = await database.createDatabase();
      const program = `import { connect } from 'holdfast';
        await (await connect(process.argv[1], { ttl: '3s' })).withLock('seat', () => console.log('ran'));`;
      const args = [...SOURCE_FLAGS, '--input-type=module', '--eval', program, url];
      expect((await promisify(execFile)(process.execPath, args, { timeout: 50_000 })).stdout).toBe(
        'ran\n',
      );
    });

    test('keep working in a new process after a cleanup has emptied only the lock table', async () => {
      const url = await database.createDatabase();
      const old = await openApp(url);
      const token = await writeOnce(old);
      await old.close();
      await emptyLocks(url);
      expect(await writeOnce(await openApp(url))).toBeGreaterThan(token);
    });

    test("are rejected if the application has been using another database's locks", async () => {
      const [url, locks] = [await database.createDatabase(), await database.createDatabase()];
      await writeOnce(await openApp(url, { locks }));
      await expect(writeOnce(await openApp(url))).rejects.toMatchObject({
        code: 'backend-mismatch',
      });
    });

    test('survive a crash of the server', async () => {
      const url = await database.createDatabase();
      const grant = await (await openLocks(url)).acquire('seat', { ttl: '5m' });
      await database.restart();
      const [holder] = (await (await openLocks(url)).inspect('seat')).holders;
      expect(holder?.token).toBe(grant.token);
    }, 120_000);

    test('get higher tokens after the server is restored from a backup', async () => {
      const [url, backup] = [await database.createDatabase(), temporaryDirectory()];
      const { directory } = database.server;
      const holdfast = await openApp(url);
      await writeOnce(holdfast);
      const filter = (path: string) => !path.includes('socket');
      await database.restart(async () =>
        cpSync(directory, backup, { recursive: true, filter, preserveTimestamps: true }),
      );
      const lost = await holdfast.locks.withLock('seat', ({ token }) => token);
      await database.restart(async () => {
        rmSync(directory, { recursive: true });
        cpSync(backup, directory, { recursive: true });
      });
      expect(await holdfast.locks.withLock('seat', ({ token }) => token)).toBeGreaterThan(lost);
    }, 180_000);

    test('get higher tokens after store advance, and the guard still accepts them', async () => {
      const url = await database.createDatabase();
      const holdfast = await openApp(url);
      const above = (await writeOnce(holdfast)) + 10 ** 12;
      const args = ['--url', url, '--above', String(above)];
      expect(await runCommand(advance, args)).toMatchObject({ code: 0 });
      expect(await writeOnce(holdfast)).toBeGreaterThan(above);
    });

    test.each([
      {
        problem: 'has no database',
        edit: (url: string) => url.replace(/\/shop\d+/, '/'),
        code: 'invalid-argument',
        text: 'must name a database',
      },
      {
        problem: 'has the wrong password',
        edit: (url: string) =>
          // Without TLS, MySQL's driver needs this option to send a password at all.
          url.replace(/(:app)?@/, ':secret@') +
          (product === 'MySQL' ? '?allowPublicKeyRetrieval=true' : ''),
        code: 'unauthenticated',
        text: /denied|Authentication failed/,
      },
      {
        problem: "names a database that isn't the user's",
        edit: (url: string) =>
          url.replace(/\/(shop\d+)(\?)?/, (_, own, query) =>
            query ? `/other?authSource=${own}&` : '/mysql',
          ),
        code: 'permission-denied',
        text: /readWrite role|denied/,
      },
    ])('give a short error if the URL $problem', async ({ edit, code, text }) => {
      const error = await connect(edit(await database.createDatabase())).catch((thrown) => thrown);
      expect(error).toMatchObject({ code, message: expect.stringMatching(text) });
      expect(error.message).not.toContain('secret');
      expect(error.message.length).toBeLessThan(200);
    });
  });
}
