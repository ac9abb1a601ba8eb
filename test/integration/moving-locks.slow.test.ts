/** Moves the locks from a guarded PostgreSQL database to another backend with `holdfast store copy --move`. */
import { randomUUID } from 'node:crypto';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { holdfast } from '#support/cli.ts';
import { runCommand } from '#support/commands.ts';
import { temporaryDirectory } from '#support/directory.ts';
import { openPool } from '#support/orms/database.ts';
import { hasPostgres, startClient, usePostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { startRedis } from '#support/servers/redis.ts';
import { eventually } from '#support/waiting.ts';
import { grantsSql } from '../../packages/holdfast/src/backend/postgres/schema.ts';
import { command as copyCommand } from '../../packages/holdfast/src/cli/store/copy.ts';
import {
  createHoldfast,
  type PostgresHoldfastOptions,
} from '../../packages/holdfast/src/database/postgres/index.ts';
import { stayInside } from '../suites/database/scene.ts';

const nothing = () => {};

describe.skipIf(!hasPostgres || !installed('redis-server'))(
  'moving locks out of PostgreSQL',
  () => {
    const { servers, sql } = usePostgres();

    /** Uses a new database with default options and no superuser, as the README's program does. */
    async function setUp() {
      const redis = await startRedis();
      onTestFinished(() => redis.stop());
      const name = randomUUID();
      await sql(`create role "${name}" login`);
      await sql(`create database "${name}" owner "${name}"`);
      const url = servers.direct.url.replace(/postgres$/, name).replace('postgres@', `${name}@`);
      const pool = openPool(url);
      onTestFinished(() => pool.end());
      const open = async (options?: PostgresHoldfastOptions) => {
        const holdfast = await createHoldfast(pool, options);
        onTestFinished(() => holdfast.close());
        return holdfast;
      };
      const old = await open();
      await old.withLock('schema', (tx) => tx.query('create table pages (number int)'));
      await old
        .defineJob('import', (_, job) => job.saveCheckpoint(1, (tx) => tx.query('table pages')), {
          initialCheckpoint: 0,
        })
        .enqueueAndWait(undefined, { id: 'january' });
      return { url, redisUrl: redis.url, pool, old, open };
    }

    function start(args: string[]) {
      const started = holdfast(args);
      onTestFinished(async () => {
        started.child.kill('SIGKILL');
        await started.ended;
      });
      return started;
    }

    async function run(args: string[]): Promise<{ code: unknown; output: string }> {
      const started = start(args);
      return { code: await started.ended, output: started.stderr() };
    }

    const moveArguments = (from: string, to: string) => ['store', 'copy', '--move', from, to];

    /** Returns the arguments of the first command in an error message, with the URLs filled in. */
    function findCommand({ message }: Error, from: string, to: string): string[] {
      const [, command] = /holdfast (store .*?)(`|\. )/.exec(message)!;
      const urls: Record<string, string> = { POSTGRES_URL: from, LOCKS_URL: to };
      return command!.split(' ').map((word) => urls[word] ?? word);
    }

    test.each(['Redis', 'a directory'])(
      'the command suggested by the backend-mismatch error moves the locks to %s',
      async (target) => {
        const { url, redisUrl, old, open } = await setUp();
        const locks = target === 'Redis' ? redisUrl : temporaryDirectory();
        // Tokens far ahead of the clock can't keep increasing by accident.
        expect(
          await run(['store', 'advance', '--url', url, '--above', String(2 ** 47)]),
        ).toMatchObject({ code: 0 });
        const forgotten = await open();
        const held = await forgotten.locks.acquire('held');
        const [text, { token }] = [String(held), held];
        expect(token).toBeGreaterThan(2 ** 47);
        await old.close();

        const error = await open({ locks }).catch((caught) => caught);
        expect(error).toMatchObject({ code: 'backend-mismatch' });
        const moved = await run(findCommand(error, url, locks));
        expect(moved.code, moved.output).toBe(0);

        const holdfast = await open({ locks });
        await holdfast.withLock('schema', (tx) => tx.query('insert into pages values (1)'));
        expect(await holdfast.locks.withLock('free', (grant) => grant.token)).toBeGreaterThan(
          token,
        );
        const isFencedOff = { code: expect.stringMatching(/^(stale-token|backend-mismatch)$/) };
        for (const stale of [text, { lock: 'held', token }])
          await expect(holdfast.withFence(stale, nothing, { lock: 'held' })).rejects.toMatchObject(
            isFencedOff,
          );
        await expect(
          forgotten.withLock('schema', nothing, { waitTimeout: '30s' }),
        ).rejects.toThrow();
        const isRetired = { code: 'unsupported', message: expect.stringContaining('were moved') };
        await expect((await open()).withLock('schema', nothing)).rejects.toMatchObject({
          code: 'backend-mismatch',
        });
        await expect(forgotten.locks.acquire('free')).rejects.toMatchObject(isRetired);
        await holdfast.withLock('schema', nothing);
      },
    );

    test('after the move, a process that forgets the `locks` option gets a warning at startup', async () => {
      const { url, redisUrl, old, open } = await setUp();
      const log = vi.fn();
      await (await open({ log })).close();
      await old.close();
      expect(await run(moveArguments(url, redisUrl))).toMatchObject({ code: 0 });
      await open({ log, locks: redisUrl });
      expect(log).not.toHaveBeenCalled();

      await open({ log });
      expect(log.mock.calls).toEqual([
        ['warn', expect.stringContaining("the `locks` option isn't set"), { isAboutUsage: true }],
      ]);
    });

    test('locks that were moved to Redis with their own backend ID can be copied back', async () => {
      const { url, redisUrl, old, open } = await setUp();
      const locks = `${redisUrl}?backendId=shop`;
      await old.close();
      const moved = await runCommand(copyCommand, ['--move', url, locks]);
      expect(moved).toMatchObject({ code: 0, out: expect.stringContaining('the same URL') });
      // Without its parameter, the URL wouldn't work.
      expect(moved.out).not.toContain(redisUrl);
      const onRedis = await open({ locks });
      await onRedis.withLock('a', nothing);
      await onRedis.close();

      expect(await run(['store', 'copy', locks, url])).toMatchObject({ code: 0 });
      await (await open()).withLock('a', nothing);
    });

    test("running the move again doesn't overwrite newer values or held locks", async () => {
      const { url, redisUrl, old, open } = await setUp();
      await old.locks.cell('mode').update(() => 'old');
      await old.close();
      expect(await run(moveArguments(url, redisUrl))).toMatchObject({ code: 0 });
      const holdfast = await open({ locks: redisUrl, backend: { acceptLoss: true } });
      expect(await holdfast.locks.cell('mode').get()).toMatchObject({ value: 'old' });
      await holdfast.locks.cell('mode').update(() => 'new');
      await using grant = await holdfast.locks.acquire('a');

      const again = await runCommand(copyCommand, ['--move', url, redisUrl]);
      expect(again).toMatchObject({ code: 0, out: expect.stringContaining('already') });
      expect(await holdfast.locks.cell('mode').get()).toMatchObject({ value: 'new' });
      await holdfast.locks.backend.renew(grant.sessionId);
      await holdfast.withFence(grant, nothing);
      await using otherRedis = await startRedis();
      for (const other of [temporaryDirectory(), otherRedis.url])
        expect((await run(moveArguments(url, other))).output).toContain('Nothing was copied');
    });

    test("the move can be run again if it's killed while waiting for a transaction", async () => {
      const { url, redisUrl, pool, old, open } = await setUp();
      await old.locks.cell('mode').update(() => 'old');
      await old.locks.ownedLocks.acquire('cart', { owner: 'ann', ttl: '10m' });
      const leave = await stayInside((stay) => old.withLock('a', stay));
      const interrupted = start(moveArguments(url, redisUrl));
      const waiting = `select from pg_locks where relation = 'holdfast_guard.backend'::regclass and not granted`;
      await eventually(async () => (await pool.query(waiting)).rowCount === 1, 'the last step');
      interrupted.child.kill('SIGKILL');
      await interrupted.ended;
      await leave();

      await expect(open({ locks: redisUrl })).rejects.toMatchObject({ code: 'backend-mismatch' });
      await old.withLock('a', nothing);
      await old.locks.cell('mode').update(() => 'newer');
      await old.close();
      const moved = await run(moveArguments(url, redisUrl));
      expect(moved.code, moved.output).toBe(0);
      const holdfast = await open({ locks: redisUrl, backend: { acceptLoss: true } });
      await holdfast.withLock('a', nothing);
      expect(await holdfast.locks.cell('mode').get()).toMatchObject({ value: 'newer' });
      await expect(holdfast.withLock('cart', nothing, { waitTimeout: 0 })).rejects.toMatchObject({
        code: 'not-acquired',
      });
    });

    test('the move changes nothing if a token is issued after the copy', async () => {
      const { url, redisUrl, pool, old } = await setUp();
      const leave = await stayInside((stay) => old.withLock('a', stay));
      const moving = start(moveArguments(url, redisUrl));
      const waiting = `select from pg_locks where relation = 'holdfast_guard.backend'::regclass and not granted`;
      await eventually(async () => (await pool.query(waiting)).rowCount === 1, 'the last step');
      await using grant = await old.locks.acquire('late');
      await leave();
      expect(await moving.ended).not.toBe(0);
      expect(moving.stderr()).toContain('still taking locks');
      await old.withFence(grant, nothing);
    });

    test('the command suggested by the backend-mismatch error also works after a plain `store copy`', async () => {
      const { url, old, open } = await setUp();
      const locks = temporaryDirectory();
      await old.locks.cell('mode').update(() => 'old');
      await old.close();
      expect(await run(['store', 'copy', url, locks])).toMatchObject({ code: 0 });
      const error = await open({ locks }).catch((caught) => caught);
      expect(await run(findCommand(error, url, locks))).toMatchObject({ code: 0 });
      await (await open({ locks })).withLock('a', nothing);
    });

    test("the move asks for the schema's owner if the role can only take locks", async () => {
      const { url, redisUrl, pool, old } = await setUp();
      await sql('create role app login');
      await pool.query(grantsSql('holdfast', 'app'));
      const { output } = await run(moveArguments(url.replace(/\/\/[^@]*@/, '//app@'), redisUrl));
      expect(output).toContain('the role that owns');
      await old.withLock('a', nothing);
      expect(await run(moveArguments(url, redisUrl))).toMatchObject({ code: 0 });
    });

    test("the move rejects a target that's the same database or already has data", async () => {
      const { url, old } = await setUp();
      const used = temporaryDirectory();
      await (await startClient(used)).cell('mode').update(() => 'theirs');
      expect((await run(moveArguments(url, url))).output).toContain('the same store');
      expect((await run(moveArguments(url, used))).output).toContain('--into-non-empty');
      expect((await run(moveArguments(used, url))).output).toContain('PostgreSQL');
      await old.withLock('a', nothing);
    });
  },
);
