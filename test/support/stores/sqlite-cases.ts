/** The cases for both clients of SQLite. */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import Database from 'better-sqlite3';
import { guardSqlite } from '../../../packages/holdfast/src/database/sqlite/index.ts';
import { freshDirectory } from '../servers/daemon.ts';
import { buildBetterSqlite } from './better-sqlite3.ts';
import { type Cases, type Fixture, held } from './cases.ts';
import { sqliteNotes } from './sqlite.ts';

type Db = Database.Database;

interface SqliteFixture extends Fixture<Db> {
  /** Connects to a second file, which has no write-ahead log. */
  connectOther(): Db;
}

const INSERT = `insert into notes values ('a', 'x')`;

export async function createSqliteFixture(
  client: 'better-sqlite3' | 'node:sqlite' = 'better-sqlite3',
): Promise<SqliteFixture> {
  const isBuiltIn = client === 'node:sqlite';
  const Class: typeof Database = isBuiltIn ? (await import(client)).DatabaseSync : Database;
  const options = isBuiltIn ? {} : { nativeBinding: await buildBetterSqlite() };
  const directory = freshDirectory('sqlite');
  const notes = sqliteNotes(() => new Class(join(directory, 'notes.db'), options));
  return {
    ...notes,
    connectOther: () => new Class(join(directory, 'other.db'), options),
    commit: async (tx) => tx.exec('commit'),
    listKeys: () =>
      notes.transaction(async (tx) =>
        tx
          .prepare<[], { key: string }>('select key from holdfast_marks')
          .all()
          .map(({ key }) => key),
      ),
    close: () => notes.close().then(() => rmSync(directory, { recursive: true })),
  };
}

export const SQLITE_CASES: Cases<SqliteFixture> = {
  async 'statements and iterators fail after their work, and do not hinder its commit'({
    db,
    readAll,
  }) {
    const [statement, rows] = await db.withLock('a', (tx) => {
      tx.exec(INSERT);
      const iterator = tx.prepare('select * from holdfast_marks').iterate();
      iterator.next();
      const remove = tx.prepare('delete from notes');
      assert.equal(remove.database ?? tx, tx);
      return [remove.bind?.() ?? remove, iterator] as const;
    });
    assert.throws(() => statement.run(), { code: 'closed' });
    assert.throws(() => rows.next(), { code: 'closed' });
    assert.deepEqual(await readAll(), { a: 'x' });
  },
  async 'nothing runs after SQLite has rolled back by itself'({ db, readAll }) {
    const work = (tx: Db) => {
      const insert = tx.prepare(`insert or rollback into notes values ('a', 'x')`);
      insert.run();
      assert.throws(() => insert.run(), /UNIQUE/);
      assert.throws(() => insert.run(), /has rolled/);
    };
    await assert.rejects(db.withLock('a', work), { code: 'invalid-argument', outcome: 'rejected' });
    assert.deepEqual(await readAll(), {});
  },
  async 'hidden commits are refused, and savepoints and triggers work'({ db, readAll }) {
    const trigger =
      'create trigger t after delete on notes begin select case 1 when 1 then 2 end; end';
    await db.withLock('a', (tx) => {
      for (const sql of [
        'END',
        '/* ; */ commit',
        `select '--'; rollback`,
        `select 1 as [']; end --'`,
        `${trigger}; end`,
      ]) {
        assert.throws(() => tx.exec(sql), /is not allowed here/, sql);
        assert.throws(() => tx.prepare(sql), /is not allowed here/, sql);
      }
      assert.throws(() => tx.close(), /is not allowed here/);
      tx.exec(
        `${trigger}; select '; commit'; ${INSERT}; savepoint s; delete from notes; rollback to s`,
      );
      tx.transaction?.(() => tx.exec('select 1'))();
    });
    assert.deepEqual(await readAll(), { a: 'x' });
  },
  async 'a nested call that does not join fails at once, also through another guard'({
    db,
    guard,
    hf,
  }) {
    for (const inner of [db, await guard({ hf })]) {
      await assert.rejects(
        db.withLock('a', async () => await inner.withLock('b', () => {})),
        { code: 'deadlock' },
      );
    }
  },
  async 'other tasks never meet the lock of work that awaits no I/O'({
    db,
    transaction,
    write,
    readAll,
  }) {
    const guarded = db.enter(held(1), (tx) => write(tx, 'a', 'x'));
    for (let count = 1; count <= 30; count++) await transaction((tx) => write(tx, 'b', `${count}`));
    await guarded;
    assert.deepEqual(await readAll(), { a: 'x', b: '30' });
  },
  async 'a reader cannot write, and the next writer can'({ db }) {
    const reader = { ...held(1), kind: 'read-write-lock', mode: 'read' } as const;
    await db.enter(reader, (tx) => assert.throws(() => tx.exec(INSERT), /readonly/));
    await db.enter(held(2), (tx) => void tx.exec(INSERT));
  },
  async 'the waits for a writer and for a reader leave the event loop free, and end'({
    connectOther,
  }) {
    await using db = await guardSqlite(connectOther);
    const other = connectOther();
    const blockers = {
      'deadline-exceeded': 'begin immediate',
      conflict: 'begin; select * from holdfast_marks',
    };
    for (const [code, sql] of Object.entries(blockers)) {
      other.exec(sql);
      await assert.rejects(db.fence(held(1, code), { wait: 0 }), { code, outcome: 'rejected' });
      await Promise.all([
        db.fence(held(1, code), { wait: '3s' }),
        pause(50).then(() => other.exec('commit')),
      ]);
    }
    other.close();
  },
  async 'a shared connection, another client and a file without a journal are refused'({
    connectOther,
  }) {
    const database = connectOther();
    // @ts-expect-error: the guard needs a connection of its own
    await assert.rejects(guardSqlite(database), /a connection of its own/);
    const foreign = () => ({ prepare() {}, exec() {}, close() {} });
    // @ts-expect-error: this is no supported client
    await assert.rejects(guardSqlite(foreign), { code: 'unsupported' });
    database.unsafeMode?.();
    Object(database).enableDefensive?.(false);
    database.exec('pragma journal_mode = off');
    await assert.rejects(
      guardSqlite(() => database),
      /journal_mode = wal/,
    );
  },
};
