/**
 * Tests durability on SQLite. The cases shared by both clients are in
 * test/support/stores/sqlite-cases.ts.
 */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { beforeAll, describe, expect, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { installed } from '#support/servers/daemon.ts';
import { loadSqlite } from '#support/stores/sqlite.ts';
import { SOURCE_FLAGS } from '../../../../../scripts/source.mjs';
import { createHoldfast } from './index.ts';

const PROGRAM = fileURLToPath(
  new URL('../../../../../test/support/stores/sqlite-effect.ts', import.meta.url),
);
/**
 * SQLite writes to its files with `pwrite64`. Without a write-ahead log, it commits by deleting the
 * journal.
 */
const STRACE = ['-e', 'trace=/^(write|pwrite64|unlink|unlinkat|fsync|fdatasync)$'];

describe('SQLite', () => {
  let connect: Awaited<ReturnType<typeof loadSqlite>>;
  beforeAll(async () => {
    connect = await loadSqlite('better-sqlite3');
  });

  test.skipIf(!installed('strace')).each(['wal', 'delete'])(
    "an effect's state is synced to disk before it goes further, with journal_mode = %s (needs strace)",
    async (mode) => {
      const path = join(temporaryDirectory(), 'shop.db');
      connect(path).exec(`pragma journal_mode = ${mode}`).close();
      const args = [...STRACE, process.execPath, ...SOURCE_FLAGS, PROGRAM, path];
      const { stderr } = await promisify(execFile)('strace', args, { timeout: 100_000 });
      const events = stderr.match(/pwrite|unlink|sync(?=\()|(?<="step )\w+/g)!;
      // By the time `store` is called, its transaction has already updated the effect's row, so
      // writes may come first.
      expect(events.join(' ')).toMatch(/sync call .*sync (pwrite )*store .*sync done/);
    },
    120_000,
  );

  test('a worker renews its lease while its job commits back to back', async () => {
    const path = join(temporaryDirectory(), 'shop.db');
    await using holdfast = await createHoldfast(() => connect(path));
    const expiries = new Set<string>();
    const jobs = holdfast.defineJob(
      'import',
      async (_, job) => {
        while (job.attempt === 1 && expiries.size < 2)
          await job.saveCheckpoint(1, (tx) =>
            expiries.add(JSON.stringify(tx.prepare('select * from holdfast_workers').get())),
          );
        return job.attempt;
      },
      { worker: false, initialCheckpoint: 0 },
    );
    expect(await jobs.enqueueAndWait(undefined, { id: 'a' })).toBe(1);
  });

  test('rejects async transaction callbacks up front, for both effects and schedules', async () => {
    await using holdfast = await createHoldfast(() => connect(':memory:'));
    const work = (async () => {}) as never;
    let calls = 0;
    await expect(
      holdfast.effect('a', () => ++calls, { payload: null, store: work }),
    ).rejects.toThrow('synchronous');
    expect(calls).toBe(0);
    expect(() => holdfast.schedule('a', '0 0 1 1 *', work)).toThrow('synchronous');
  });

  test('a commit that violates a deferred constraint is rejected and rolled back', async () => {
    await using holdfast = await createHoldfast(() =>
      connect(':memory:').exec(`create table seats (id integer primary key);
        create table sales (seat integer references seats deferrable initially deferred)`),
    );
    const grant = { lock: 'a', token: 1, ensureHeld() {} };
    await expect(
      holdfast.withFence(grant, (tx) => tx.prepare('insert into sales values (7)').run()),
    ).rejects.toMatchObject({
      code: 'invalid-argument',
      outcome: 'rejected',
      cause: { code: 'SQLITE_CONSTRAINT_FOREIGNKEY' },
    });
    const sales = await holdfast.withFence(grant, (tx) => tx.prepare('select * from sales').all());
    expect(sales).toEqual([]);
  });

  test('the guard closes each connection that it has opened', async () => {
    const opened: ReturnType<typeof connect>[] = [];
    const holdfast = await createHoldfast(() => {
      opened.push(connect(':memory:'));
      return opened.at(-1)!;
    });
    await holdfast.close();
    expect(opened).toMatchObject([{ open: false }, { open: false }]);
  });

  test("an in-memory database doesn't need a journal on disk", async () => {
    await using holdfast = await createHoldfast(() => connect(':memory:'));
    expect([
      await holdfast.withIdempotencyKey('a', () => 1),
      await holdfast.withIdempotencyKey('a', () => 2),
    ]).toEqual([1, 1]);
  });
});
