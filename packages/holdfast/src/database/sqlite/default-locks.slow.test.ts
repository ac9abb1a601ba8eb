/**
 * Tests where SQLite keeps its locks by default, and how it recovers from losing them. The tests
 * that kill or freeze a process are in `processes.slow.test.ts`.
 */
import { copyFileSync, existsSync, readdirSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import type Database from 'better-sqlite3';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { runCommand } from '#support/commands.ts';
import { temporaryDirectory } from '#support/directory.ts';
import { loadSqlite } from '#support/stores/sqlite.ts';
import { command as doctor } from '../../cli/doctor/doctor.ts';
import { command as adopt } from '../../cli/store/adopt.ts';
import { command as advance } from '../../cli/store/advance.ts';
import { command as copy } from '../../cli/store/copy.ts';
import { connect as connectLocks } from '../../client/client.ts';
import { guardFiles } from '../../guard/file/index.ts';
import type { HoldfastOptions } from '../options.ts';
import { createHoldfast, type SqliteHoldfast } from './index.ts';

type Guard = SqliteHoldfast<Database.Database>;

vi.setConfig({ testTimeout: 120_000 });

const MISMATCH = { code: 'backend-mismatch' };
const FAR_AHEAD = 2 ** 47;
const nothing = () => {};
const remove = (path: string) => rmSync(path, { recursive: true });

/** Takes a lock, makes a fenced write, and returns the grant as another process would see it. */
function write(holdfast: Guard, lock = 'a') {
  return holdfast.locks.withLock(lock, async (grant) => {
    await holdfast.withFence(grant, nothing);
    return { lock, token: grant.token, backendId: grant.backendId! };
  });
}

function present(holdfast: Guard, grant: Awaited<ReturnType<typeof write>>) {
  return holdfast.withFence(grant, nothing, { lock: grant.lock });
}

describe.each(['better-sqlite3', 'node:sqlite'] as const)('with %s', async (driver) => {
  const connect = await loadSqlite(driver);

  function start() {
    const folder = temporaryDirectory();
    const file = join(folder, 'app.db');
    async function open(options: HoldfastOptions = {}, path = file): Promise<Guard> {
      const holdfast = await createHoldfast(() => connect(path), { log: nothing, ...options });
      onTestFinished(() => holdfast.close());
      return holdfast;
    }
    async function runOnce(options?: HoldfastOptions) {
      await using holdfast = await open(options);
      return await write(holdfast);
    }
    function connectDirectly() {
      const connection = connect(file);
      onTestFinished(() => void connection.close());
      return connection;
    }
    return { folder, file, directory: `${file}-locks`, open, runOnce, connectDirectly };
  }

  describe('the default locks', () => {
    test('are shared by every path to the file, even after the working directory changes', async () => {
      const { folder, file, open } = start();
      const elsewhere = temporaryDirectory();
      const holder = await open();
      symlinkSync(file, join(elsewhere, 'link.db'));
      symlinkSync(folder, join(elsewhere, 'folder'));
      const cwd = process.cwd();
      onTestFinished(() => process.chdir(cwd));
      process.chdir(folder);
      const others = [await open({}, 'app.db')];
      process.chdir(elsewhere);
      others.push(await open({}, 'link.db'), await open({}, 'folder/app.db'));

      await using held = await holder.locks.acquire('a');
      for (const other of others)
        expect(await other.tryWithLock('a', nothing)).toEqual({ ran: false });
      await held.release();
      for (const other of others) await other.withLock('a', nothing);
      expect(readdirSync(elsewhere).sort()).toEqual(['folder', 'link.db']);
    });

    test("don't stop `fence` from joining a transaction after the working directory changes", async () => {
      const { folder, open, connectDirectly } = start();
      const cwd = process.cwd();
      onTestFinished(() => process.chdir(cwd));
      process.chdir(folder);
      const holdfast = await open({}, 'app.db');
      process.chdir(cwd);
      await using grant = await holdfast.locks.acquire('a');
      const tx = connectDirectly();
      tx.exec('begin immediate');
      await holdfast.fence(grant, { tx });
    });

    test.each([':memory:', ''])('are in memory for the database %j', async (path) => {
      const { open } = start();
      const [first, second] = [await open({}, path), await open({}, path)];
      expect(await first.stores.findClient()).toBeUndefined();
      await first.locks.withLock('a', async (grant) => {
        await first.withFence(grant, nothing);
        expect(await first.tryWithLock('a', nothing)).toEqual({ ran: false });
        await second.withLock('a', nothing);
      });
      expect(first.locks.backend.properties.name).toBe('memory');
    });

    test("aren't created by jobs, schedules, or diagnostics", async () => {
      const { directory, open } = start();
      const holdfast = await open();
      await holdfast.defineJob('import', () => 1).enqueueAndWait(undefined, { id: 'a' });
      await new Promise((resolve) => holdfast.schedule('report', { every: '1s' }, resolve));
      expect(await holdfast.stores.findClient()).toBeUndefined();
      expect(existsSync(directory)).toBe(false);
      await write(holdfast);
      expect(existsSync(directory)).toBe(true);
      expect(await (await open()).stores.findClient()).toBeDefined();
    });

    test("reject a counter, unless they're named in the `locks` option", async () => {
      const { directory, open } = start();
      const holdfast = await open();
      expect(() => holdfast.locks.counter('a')).toThrow('a directory that you back up');
      await write(holdfast);
      expect(() => holdfast.locks.counter('a')).toThrow('a directory that you back up');
      expect(await (await open({ locks: directory })).locks.counter('a').add(1)).toBe(1n);
    });

    test('are rejected in a serverless function', async () => {
      const holdfast = await start().open({ serverless: true });
      await expect(write(holdfast)).rejects.toMatchObject({ code: 'unsupported' });
    });

    test('can also be named in the `locks` option', async () => {
      const { directory, runOnce } = start();
      const first = await runOnce({ locks: directory });
      await runOnce();
      await using locks = await connectLocks(directory);
      expect(await runOnce({ locks, log: undefined })).toMatchObject({
        backendId: first.backendId,
      });
      await locks.close();
      remove(directory);
      await runOnce();
    });
  });

  describe('after the lock directory is lost', () => {
    test('a restarted process gets a new backend ID and higher tokens', async () => {
      const { directory, open, runOnce } = start();
      const old = await runOnce();
      remove(directory);
      const holdfast = await open();
      const next = await write(holdfast);
      expect(next.backendId).not.toBe(old.backendId);
      expect(next.token).toBeGreaterThan(old.token);
      await expect(present(holdfast, { ...old, token: next.token + 1 })).rejects.toMatchObject(
        MISMATCH,
      );
      const stale = { ...next, token: old.token };
      await expect(present(holdfast, stale)).rejects.toMatchObject({ code: 'stale-token' });
    });

    test.each(['write', 'fence', 'floor'])(
      'tokens start above a %s that was ahead of the clock',
      async (kind) => {
        const { directory, open, runOnce, connectDirectly } = start();
        await runOnce();
        await runCommand(advance, ['--url', directory, '--above', `${FAR_AHEAD}`]);
        const old = await open();
        if (kind === 'write') await write(old, 'b');
        else if (kind === 'fence') await old.locks.withLock('b', (grant) => old.fence(grant));
        else connectDirectly().exec(`insert into holdfast_marks values ('floor', '${FAR_AHEAD}')`);
        await old.close();
        remove(directory);
        expect((await write(await open(), 'b')).token).toBeGreaterThan(FAR_AHEAD);
      },
    );

    test('a damaged or made-up mark only blocks its own lock', async () => {
      const { directory, open, runOnce, connectDirectly } = start();
      const old = await runOnce();
      await present(await open(), { ...old, lock: 'forged', token: Number.MAX_SAFE_INTEGER });
      connectDirectly().exec(`insert into holdfast_marks values ('${'0'.repeat(64)}', '{')`);
      remove(directory);
      const holdfast = await open();
      await write(holdfast);
      await expect(write(holdfast, 'forged')).rejects.toMatchObject({ code: 'stale-token' });
    });

    test.each([
      ['deleted', remove],
      ['moved', (path: string) => renameSync(path, `${path}.old`)],
    ])('a process on the %s directory is fenced off, and stays that way', async (_, lose) => {
      const { directory, open } = start();
      const old = await open();
      const grant = await write(old);
      lose(directory);
      // Control: until another process recovers, the database accepts the old directory's tokens.
      await present(old, { ...grant, lock: 'earlier' });

      const next = await open();
      await next.locks.withLock('other', nothing);
      for (const lock of ['a', 'unused'])
        await expect(present(old, { ...grant, lock })).rejects.toMatchObject(MISMATCH);
      await expect(old.withLock('a', nothing, { waitTimeout: '30s' })).rejects.toMatchObject({
        code: 'storage-failed',
      });
      for (const lock of ['a', 'earlier', 'unused']) await write(next, lock);
    });

    test.each(['delete', 'wal'])(
      "a process that couldn't pin its directory before losing it doesn't take the pin later (journal_mode = %s)",
      async (mode) => {
        const { directory, open, runOnce, connectDirectly } = start();
        connectDirectly().exec(`pragma journal_mode = ${mode}`);
        await runOnce();
        remove(directory);
        const [old, next] = [await open(), await open()];
        const blocker = connectDirectly();
        blocker.exec('begin exclusive');
        await old.locks.withLock('a', nothing);
        renameSync(directory, `${directory}.old`);
        const grant = await next.locks.acquire('b');
        // Play the part of a third process that wins the race to pin the new directory.
        blocker.exec(`delete from holdfast_marks where length(key) = 64;
        update holdfast_marks set mark = '${grant.backendId}' where key = 'backend-id';
        create table pins (id text);
        create trigger note_pin after update on holdfast_marks when new.key = 'backend-id' and new.mark <> old.mark
          begin insert into pins values (new.mark); end;
        commit`);
        // This transaction waits until `old` has finished trying.
        await old.withIdempotencyKey('a', nothing);
        await next.withFence(grant, nothing);
        // The trigger would also show a pin that `old` took and `next` took back.
        expect(blocker.prepare('select * from pins').all()).toEqual([]);
      },
    );

    test('a lock is granted while the file is locked, and can write as soon as it is unlocked', async () => {
      const { directory, open, runOnce, connectDirectly } = start();
      await runOnce();
      remove(directory);
      const holdfast = await open();
      const blocker = connectDirectly();
      blocker.exec('begin exclusive');
      await using grant = await holdfast.locks.acquire('a');
      blocker.exec('commit');
      await holdfast.withFence(grant, nothing);
    });

    test('a guard outside the database works again after `store adopt`', async () => {
      const { folder, directory, open } = start();
      await using files = await guardFiles(join(folder, 'files'), { lock: 'a' });
      async function writeBoth(): Promise<string> {
        await using holdfast = await open();
        await holdfast.locks.withLock('a', (grant) => files.withFence(grant, nothing));
        return (await write(holdfast)).backendId;
      }
      const backendId = await writeBoth();
      remove(directory);
      await expect(writeBoth()).rejects.toMatchObject(MISMATCH);
      await runCommand(adopt, [directory, backendId]);
      expect(await writeBoth()).toBe(backendId);
    });
  });

  describe('a copy of the file', () => {
    test.each([false, true])(
      'can be restored next to a newer directory (replaced since the backup: %s)',
      async (isReplaced) => {
        const { file, directory, runOnce } = start();
        await runOnce();
        copyFileSync(file, `${file}.backup`);
        if (isReplaced) remove(directory);
        const newer = await runOnce();
        copyFileSync(`${file}.backup`, file);
        const restored = await runOnce();
        expect(restored.backendId).toBe(newer.backendId);
        expect(restored.token).toBeGreaterThan(newer.token);
      },
    );

    test("works next to another database's leftover directory", async () => {
      const [source, target] = [start(), start()];
      await target.runOnce();
      await source.runOnce();
      await runCommand(advance, ['--url', source.directory, '--above', `${FAR_AHEAD}`]);
      const old = await source.runOnce();
      copyFileSync(source.file, target.file);
      const copied = await target.runOnce();
      expect(copied.backendId).not.toBe(old.backendId);
      expect(copied.token).toBeGreaterThan(old.token);
    });
  });

  describe('a database that uses the `locks` option', () => {
    async function expectRejected(holdfast: Guard): Promise<void> {
      const callback = vi.fn();
      await expect(holdfast.election('a').lead(callback)).rejects.toMatchObject(MISMATCH);
      await expect(holdfast.withLock('a', callback)).rejects.toMatchObject(MISMATCH);
      expect(callback).not.toHaveBeenCalled();
    }

    test('rejects the default locks without creating them, even if its own are lost', async () => {
      const { folder, directory, open, runOnce } = start();
      const locks = join(folder, 'locks');
      const early = await open();
      await runOnce({ locks });
      remove(locks);
      await expectRejected(early);
      await expectRejected(await open());
      expect(existsSync(directory)).toBe(false);
      await expect(open({ locks })).rejects.toMatchObject(MISMATCH);
    });

    test('rejects a leftover default directory', async () => {
      const { directory, open, runOnce } = start();
      await (await connectLocks(directory)).close();
      const locks = temporaryDirectory();
      await runOnce({ locks });
      await expectRejected(await open());
      await runOnce({ locks });
    });

    test('rejects the default directory after its locks were copied from there', async () => {
      const { directory, open, runOnce, connectDirectly } = start();
      const locks = temporaryDirectory();
      await runOnce();
      await expect(open({ locks: temporaryDirectory() })).rejects.toMatchObject(MISMATCH);
      await runCommand(copy, [directory, locks]);
      await runOnce({ locks });
      await expectRejected(await open());
      remove(directory);
      await expectRejected(await open());

      await runCommand(copy, [locks, directory]);
      connectDirectly().exec("delete from holdfast_marks where key = 'default-locks'");
      await runOnce();
    });

    test('can switch to the default with `store copy`, and then recovers automatically', async () => {
      const { directory, runOnce } = start();
      const locks = temporaryDirectory();
      const { backendId } = await runOnce({ locks });
      await runCommand(copy, [locks, directory]);
      expect(await runOnce()).toMatchObject({ backendId });
      remove(directory);
      await runOnce();
    });
  });

  // The CLI uses node:sqlite, and two copies of SQLite in one process break each other's file locks.
  test.runIf(driver === 'node:sqlite')(
    '`doctor` finds the default locks through --database, and never creates them',
    async () => {
      const { file, directory, open } = start();
      const holdfast = await open();
      const examine = async () => (await runCommand(doctor, ['--database', `sqlite:${file}`])).out;
      expect(await examine()).toMatch(/locks +not checked/);
      expect(existsSync(directory)).toBe(false);
      await write(holdfast);
      expect(await examine()).toContain(`read from ${directory}`);
    },
  );
});
