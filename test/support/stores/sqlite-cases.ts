/** Cases shared by both SQLite clients. */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises';
import type Database from 'better-sqlite3';
import { createHoldfast } from '../../../packages/holdfast/src/database/sqlite/index.ts';
import { guardSuite } from '../../../packages/holdfast/src/testing/guard/suite.ts';
import type { SuiteCase } from '../../../packages/holdfast/src/testing/suite-case.ts';
import { freshDirectory } from '../servers/daemon.ts';
import { type Cases, type Fixture, held, withScene } from './cases.ts';
import { loadSqlite, type SqliteClient, sqliteNotes } from './sqlite.ts';

type Db = Database.Database;

interface SqliteFixture extends Fixture<Db> {
  /** Opens a connection to the notes, and runs `setup` on it. */
  connect(setup?: string, options?: object): Db;
  /** Like `connect`, but for a second file that doesn't use a write-ahead log. */
  connectOther(setup?: string): Db;
}

const INSERT = `insert into notes values ('a', 'x')`;
const YEARLY = '0 0 1 1 *';
const NOT_SYNCHRONOUS = { code: 'invalid-argument', message: /must be synchronous/ };
const nothing = (): void => {};

/** The guard suite, and the cases of this file. */
export function sqliteSuite(client: SqliteClient): SuiteCase[] {
  const create = () => createSqliteFixture(client);
  return [
    ...guardSuite({
      create: () => create().then((fixture) => ({ ...fixture, open: fixture.guard })),
      lacks: { asyncCallback: 'an async callback would block all other writers to the file' },
    }),
    ...Object.entries(CASES).map(([name, run]) => ({
      name,
      run: async () => withScene(await create(), run),
    })),
  ];
}

export async function createSqliteFixture(client: SqliteClient): Promise<SqliteFixture> {
  const open = await loadSqlite(client);
  const directory = freshDirectory('sqlite');
  const connectTo =
    (file: string) =>
    (setup = '', options = {}) => {
      const database = open(join(directory, file), options);
      database.exec(setup);
      return database;
    };
  const notes = sqliteNotes(connectTo('notes.db'));
  return {
    ...notes,
    connect: connectTo('notes.db'),
    connectOther: connectTo('other.db'),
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

function readSetting(database: Db, name: string): unknown {
  return Object.values(database.prepare(`pragma ${name}`).get()!)[0];
}

/**
 * Runs `calls` while another connection writes on every turn of the event loop, and fails if that
 * connection ever finds the file locked.
 */
async function writeDuring(other: Db, calls: () => Promise<unknown>): Promise<void> {
  let isRunning = true;
  const write = async () => {
    for (; isRunning; await nextTurn()) other.exec('begin immediate; rollback');
  };
  // Turn off waiting, so that any lock shows up as an error.
  other.exec('pragma busy_timeout = 0');
  const stop = () => {
    isRunning = false;
  };
  await Promise.all([write(), calls().finally(stop)]).finally(() => other.close());
}

const CASES: Cases<SqliteFixture> = {
  async 'every method immediately rolls back a callback that returns a promise'({
    holdfast,
    connect,
    readAll,
  }) {
    const other = connect('pragma busy_timeout = 0');
    const rests: Promise<unknown>[] = [];
    const callback = (tx: Db) => {
      tx.exec(INSERT);
      const rest = Promise.resolve().then(() => {
        other.exec('begin immediate; rollback');
        assert.throws(() => tx.exec(INSERT));
      });
      rests.push(rest);
      return rest.then(() => Promise.reject(new Error('no caller awaits this')));
    };
    await assert.rejects(holdfast.withFence(held(1, 'b'), callback), {
      ...NOT_SYNCHRONOUS,
      outcome: 'rejected',
    });
    await assert.rejects(holdfast.withLock('a', callback), {
      ...NOT_SYNCHRONOUS,
      outcome: 'rejected',
    });
    await assert.rejects(holdfast.withIdempotencyKey('o', callback), NOT_SYNCHRONOUS);
    await assert.rejects(
      holdfast.schedule('s', YEARLY, callback).triggerAndWait({ extra: true }),
      /must be synchronous/,
    );
    await assert.rejects(
      holdfast
        .defineJob('j', (_, job) => job.saveCheckpoint(1, callback), {
          retries: 0,
          initialCheckpoint: 0,
        })
        .enqueueAndWait(undefined, { id: 'a' }),
      /must be synchronous/,
    );
    await assert.rejects(
      holdfast.effect('e', () => 'paid', { payload: null, store: callback }),
      NOT_SYNCHRONOUS,
    );
    assert.equal((await Promise.all(rests)).length, 6);
    assert.deepEqual(await readAll(), {});
    assert.equal(await holdfast.effect('e', () => 'paid again', { payload: null }), 'paid');
    other.close();
  },
  async 'a callback that returns a lazy query is rejected, and the query never starts'({
    holdfast,
  }) {
    let starts = 0;
    // biome-ignore lint/suspicious/noThenProperty: query builders have this form
    const query: unknown = { then: (resolve: (count: number) => void) => resolve(++starts) };
    await assert.rejects(
      holdfast.withLock('a', () => query),
      NOT_SYNCHRONOUS,
    );
    await assert.rejects(
      holdfast.withLock('a', () => [1, query]),
      NOT_SYNCHRONOUS,
    );
    assert.equal(starts, 0);
  },
  async 'an async callback is rejected before an effect makes its call or a schedule first runs'({
    holdfast,
  }) {
    let calls = 0;
    const call = () => ++calls;
    const options = { payload: null, async store() {} };
    await assert.rejects(holdfast.effect('e', call, options), NOT_SYNCHRONOUS);
    await assert.rejects(
      holdfast
        .defineJob('j', (_, job) => job.effect('e', call, options), { retries: 0 })
        .enqueueAndWait(undefined, { id: 'a' }),
      /must be synchronous/,
    );
    assert.equal(calls, 0);
    assert.throws(() => holdfast.schedule('s', YEARLY, async () => {}), NOT_SYNCHRONOUS);
  },
  async 'trying to join a transaction fails, and the outer call commits nothing'({
    holdfast,
    readAll,
  }) {
    const callback = (tx: Db) => {
      tx.exec(INSERT);
      void holdfast.withLock('b', nothing, { tx });
    };
    await assert.rejects(holdfast.withLock('a', callback), {
      code: 'invalid-argument',
      message: /can't join/,
    });
    assert.deepEqual(await readAll(), {});
  },
  async "leftover statements and iterators don't block the commit, and fail after the callback returns"({
    holdfast,
    readAll,
  }) {
    const [statement, rows] = await holdfast.withLock('a', (tx) => {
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
  async 'statements fail once SQLite has rolled the transaction back by itself'({
    holdfast,
    readAll,
  }) {
    const callback = (tx: Db) => {
      const insert = tx.prepare(`insert or rollback into notes values ('a', 'x')`);
      insert.run();
      assert.throws(() => insert.run(), /UNIQUE/);
      assert.throws(() => insert.run(), /SQLite rolled back/);
    };
    await assert.rejects(holdfast.withLock('a', callback), {
      code: 'invalid-argument',
      outcome: 'rejected',
    });
    assert.deepEqual(await readAll(), {});
  },
  async 'rejects hidden commits, but allows savepoints and triggers'({ holdfast, readAll }) {
    const trigger =
      'create trigger t after delete on notes begin select case 1 when 1 then 2 end; end';
    await holdfast.withLock('a', (tx) => {
      for (const sql of [
        'END',
        '/* ; */ commit',
        `select '--'; rollback`,
        `select 1 as [']; end --'`,
        `${trigger}; end`,
      ]) {
        assert.throws(() => tx.exec(sql), /isn't allowed here/, sql);
        assert.throws(() => tx.prepare(sql), /isn't allowed here/, sql);
      }
      assert.throws(() => tx.close(), /isn't allowed here/);
      tx.exec(
        `${trigger}; select '; commit'; ${INSERT}; savepoint s; delete from notes; rollback to s`,
      );
      tx.transaction?.(() => tx.exec('select 1'))();
    });
    assert.deepEqual(await readAll(), { a: 'x' });
  },
  async "a Holdfast call that's started inside the callback runs after the commit"({
    holdfast,
    guard,
    locks,
    read,
    write,
  }) {
    for (const [value, inner] of Object.entries({
      same: holdfast,
      other: await guard({ locks }),
    })) {
      const { later } = await holdfast.withLock('a', (tx) => {
        const later = inner.withLock('b', (next) => read(next, 'a'));
        write(tx, 'a', value);
        return { later };
      });
      assert.equal(await later, value);
    }
  },
  async 'no method keeps the file locked across a turn of the event loop'({
    holdfast,
    connect,
    write,
  }) {
    const callback = (tx: Db) => write(tx, 'a', 'x');
    await writeDuring(connect(), async () => {
      await holdfast.withLock(
        Array.from({ length: 100 }, (_, index) => `n${index}`),
        callback,
      );
      await assert.rejects(
        holdfast.withLock('a', () => pause(20)),
        NOT_SYNCHRONOUS,
      );
      await holdfast.fence(held(2, 'b'));
      await assert.rejects(holdfast.withFence(held(1, 'b'), callback), { code: 'stale-token' });
      await holdfast.withIdempotencyKey('o', callback, { lock: 'a' });
      await holdfast.schedule('s', YEARLY, callback).triggerAndWait({ extra: true });
      await holdfast
        .defineJob('j', (_, job) => job.saveCheckpoint(1, callback), { initialCheckpoint: 0 })
        .enqueueAndWait(undefined, { id: 'a' });
      await holdfast.effect('e', () => pause(5), { payload: null, store: callback });
      await holdfast.jobs.list();
    });
  },
  async 'a concurrent task in the same process never finds the file locked'({
    holdfast,
    transaction,
    write,
    readAll,
  }) {
    const guarded = holdfast.withFence(held(1), (tx) => write(tx, 'a', 'x'));
    for (let count = 1; count <= 30; count++)
      await transaction(async (tx) => write(tx, 'b', `${count}`));
    await guarded;
    assert.deepEqual(await readAll(), { a: 'x', b: '30' });
  },
  async "a read grant can't write, but the next write grant can"({ holdfast }) {
    const reader = { ...held(1), kind: 'read-write-lock', mode: 'read' } as const;
    await holdfast.withFence(reader, (tx) => assert.throws(() => tx.exec(INSERT), /readonly/));
    await holdfast.withFence(held(2), (tx) => void tx.exec(INSERT));
  },
  async "waiting for another writer or reader doesn't block the event loop, and honors waitTimeout"({
    connectOther,
  }) {
    await using holdfast = await createHoldfast(connectOther);
    const other = connectOther();
    for (const sql of ['begin immediate', 'begin; select * from holdfast_marks']) {
      other.exec(sql);
      await assert.rejects(holdfast.fence(held(1), { waitTimeout: '50ms' }), {
        code: 'deadline-exceeded',
        outcome: 'rejected',
      });
      await Promise.all([holdfast.fence(held(1)), pause(50).then(() => other.exec('commit'))]);
    }
    other.close();
  },
  async 'the guard holds no lock while it waits for a reader'({ connectOther }) {
    await using holdfast = await createHoldfast(connectOther);
    const reader = connectOther('begin; select * from holdfast_marks');
    await writeDuring(connectOther(), () =>
      Promise.all([holdfast.fence(held(1)), pause(100).then(() => reader.close())]),
    );
  },
  async "fence works in the application's own transaction, but only on the same file"({
    holdfast,
    connect,
    connectOther,
  }) {
    const [own, foreign] = [connect('begin'), connectOther('begin')];
    await holdfast.fence(held(2), { tx: own });
    await assert.rejects(holdfast.fence(held(1), { tx: own }), { code: 'stale-token' });
    own.exec('commit');
    await assert.rejects(holdfast.fence(held(1)), { code: 'stale-token' });
    for (const tx of [own, foreign]) {
      await assert.rejects(holdfast.fence(held(3), { tx }), /a connection to the same SQLite file/);
      tx.close();
    }
  },
  async "enqueue is synchronous inside the application's own transaction"({
    connect,
    connectOther,
  }) {
    await using holdfast = await createHoldfast(connect);
    const jobs = holdfast.defineJob('j');
    const [own, foreign] = [connect('begin'), connectOther('begin')];
    const start = (tx: Db) => assert.equal(jobs.enqueue(undefined, { id: 'a', tx }).created, true);
    start(own);
    own.exec('rollback');
    own.transaction?.(start)(own);
    for (const tx of [own, foreign]) {
      assert.throws(() => start(tx), { code: 'invalid-argument' });
      tx.close();
    }
  },
  async 'an enqueue without tx survives a rollback of the callback that called it'({ holdfast }) {
    const jobs = holdfast.defineJob('j');
    let starting: Promise<boolean> | undefined;
    const callback = () => {
      starting = jobs.enqueue(undefined, { id: 'a' }).then(({ created }) => created);
      assert.fail('the callback failed');
    };
    await assert.rejects(holdfast.withLock('a', callback), /the callback failed/);
    assert.deepEqual([await starting, (await jobs.get('a'))?.state], [true, 'waiting']);
  },
  async "job queries don't block the event loop while the file is busy"({ connectOther }) {
    await using holdfast = await createHoldfast(connectOther);
    const jobs = holdfast.defineJob('j');
    const other = connectOther('begin exclusive');
    await assert.rejects(jobs.enqueue(undefined, { id: 'late', waitTimeout: '50ms' }));
    await Promise.all([
      jobs.enqueue(undefined, { id: 'a' }),
      jobs.get('a'),
      pause(50).then(() => other.close()),
    ]);
    assert.equal(await jobs.get('late'), undefined);
  },
  async "neither the connection factory nor a callback can weaken the guard's SQLite settings"({
    connect,
  }) {
    await using holdfast = await createHoldfast(() => connect('pragma synchronous = off'));
    await holdfast.withFence(held(1), (tx) => {
      assert.equal(readSetting(tx, 'synchronous'), 3);
      for (const setting of [
        'synchronous = off',
        'fullfsync=0',
        'BUSY_TIMEOUT(5000)',
        'main.journal_mode = memory',
        '"main" . "locking_mode" = exclusive',
        'query_only /* */ = off',
      ]) {
        assert.throws(() => tx.exec(`select 1; pragma ${setting}`), /isn't allowed here/, setting);
        if (tx.pragma) assert.throws(() => tx.pragma(setting), /isn't allowed here/, setting);
      }
      tx.exec('pragma user_version = 2; pragma defer_foreign_keys = on; pragma table_info(notes)');
    });
  },
  async 'the guard reads its tables correctly whatever row and column format the connection uses'({
    holdfast,
    connect,
  }) {
    const setup = `pragma short_column_names = off; pragma full_column_names = on;
      create temp table holdfast_marks (key primary key, mark)`;
    await using odd = await createHoldfast(() => {
      const database = connect(setup, { returnArrays: true, readBigInts: true });
      database.defaultSafeIntegers?.();
      return database;
    });
    await holdfast.fence(held(2));
    await assert.rejects(odd.fence(held(1)), { code: 'stale-token' });
    await assert.rejects(
      odd.effect('e', () => assert.fail()),
      { code: 'in-doubt' },
    );
    assert.equal((await odd.effects.list()).items.length, 1);
  },
  async 'a call throws corrupt if saving the high-water mark changes no row'({
    holdfast,
    connect,
    readAll,
  }) {
    connect(
      'create trigger skip before insert on holdfast_marks begin select raise(ignore); end',
    ).close();
    const callback = (tx: Db) => void tx.exec(INSERT);
    await assert.rejects(holdfast.withFence(held(1), callback), { code: 'corrupt' });
    assert.deepEqual(await readAll(), {});
  },
  async 'a shared connection is rejected without changing its settings'({ connectOther }) {
    const shared = connectOther('pragma busy_timeout = 1234');
    const describe = () =>
      ['busy_timeout', 'synchronous', 'schema_version'].map((name) => readSetting(shared, name));
    const before = describe();
    const rejection = { code: 'invalid-argument', message: /its own SQLite connection/ };
    await assert.rejects(
      createHoldfast(() => shared),
      rejection,
    );
    // @ts-expect-error: the guard needs a dedicated connection
    await assert.rejects(createHoldfast(shared), rejection);
    assert.deepEqual(describe(), before);
    shared.close();
  },
  async 'connections with unsafe settings are rejected and closed'({ connectOther }) {
    for (const setting of [
      'journal_mode = off',
      'journal_mode = memory',
      'locking_mode = exclusive',
    ]) {
      const opened: Db[] = [];
      const open = () => {
        const database = connectOther();
        opened.push(database);
        database.unsafeMode?.();
        Object(database).enableDefensive?.(false);
        database.exec(`pragma ${setting}`);
        return database;
      };
      await assert.rejects(createHoldfast(open), {
        code: 'unsupported',
        message: new RegExp(setting),
      });
      for (const database of opened) assert.throws(() => database.exec('select 1'), /not open/);
    }
  },
  async 'the guard opens while another connection writes'({ connectOther }) {
    const writer = connectOther('begin exclusive');
    const [holdfast] = await Promise.all([
      createHoldfast(connectOther),
      pause(50).then(() => writer.close()),
    ]);
    assert.equal(await holdfast.withFence(held(1), (tx) => readSetting(tx, 'synchronous')), 3);
    await holdfast.close();
  },
  async 'an unsupported SQLite client is rejected'() {
    const foreign = () => ({ prepare() {}, exec() {}, close() {} });
    // @ts-expect-error: this isn't a supported client
    await assert.rejects(createHoldfast(foreign), { code: 'unsupported' });
  },
};
