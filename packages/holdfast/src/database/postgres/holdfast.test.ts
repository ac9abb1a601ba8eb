/**
 * Tests the guard's SQL: the fencing rule, the `holdfast_guard.fence` function, and protected
 * tables.
 */

import * as fc from 'fast-check';
import pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { installSql } from '#support/guard-schema.ts';
import { grantOfStep, RULE_CASES } from '#support/rule-cases.ts';
import { installed } from '#support/servers/daemon.ts';
import {
  type PgBouncer,
  type Postgres,
  postgresCommands,
  startPgBouncer,
  startPostgres,
} from '#support/servers/postgres.ts';
import type { PresentedGrant } from '../../guard/grants/presented-grant.ts';
import type { GrantData } from '../../model/grant.ts';
import { databaseError } from './errors.ts';
import { createHoldfast, type Holdfast, protectTable, unprotectTable } from './index.ts';
import { literal } from './literal.ts';

/** Creates a grant whose holder never notices that it has lost the lock. */
const held = (lock: string, token: number) => ({ lock, token, ensureHeld: () => {} });

/** Calls the SQL function, as a program in another language does. */
async function admit(tx: pg.PoolClient, grant: GrantData, rule = 'reusable'): Promise<void> {
  const { lock, token, sessionId, backendId } = grant;
  const text = 'select holdfast_guard.fence($1, $2, $3, session => $4, backend_id => $5)';
  await tx.query(text, [lock, token, rule, sessionId, backendId]).catch((error) => {
    throw databaseError(error);
  });
}

const admitRead = (tx: pg.PoolClient, grant: GrantData) => admit(tx, grant, 'read');

async function markOf(pool: pg.Pool, lock: string): Promise<number> {
  return Number(
    (await pool.query('select holdfast_guard.mark_of($1) as mark', [lock])).rows[0].mark,
  );
}

const lacking = !installed(...postgresCommands);
const hasPooler = installed('pgbouncer');

describe.skipIf(lacking)('the PostgreSQL guard on a real server', () => {
  let server: Postgres;
  let pooler: PgBouncer;
  let pool: pg.Pool;
  let guard: Holdfast<pg.PoolClient>;

  beforeAll(async () => {
    server = await startPostgres();
    if (hasPooler) pooler = await startPgBouncer(server);
    pool = new pg.Pool({ connectionString: server.url, max: 8 });
    guard = await createHoldfast(pool);
  });

  afterAll(async () => {
    await pool?.end();
    await pooler?.stop();
    await server?.stop();
  });

  beforeEach(async () => {
    await pool.query('drop table if exists seat, account');
    await pool.query(
      'delete from holdfast_guard.mark; delete from holdfast_guard.namespace_backend; delete from holdfast_guard.floor; insert into holdfast_guard.floor (token) values (0)',
    );
    await pool.query('create table seat (id text primary key, owner text)');
    await pool.query('create table account (id text primary key, balance int)');
  });

  async function transaction<T>(body: (tx: pg.PoolClient) => Promise<T>, from = pool): Promise<T> {
    const tx = await from.connect();
    try {
      await tx.query('begin');
      const result = await body(tx);
      await tx.query('commit');
      return result;
    } catch (error) {
      await tx.query('rollback');
      throw error;
    } finally {
      tx.release();
    }
  }

  it('can be installed by many processes that start together', async () => {
    const start = async (): Promise<void> => {
      await pool.query(installSql({ apps: ['pg_monitor'] }));
      await protectTable(pool, 'seat', { lock: 'seat/{id}' });
    };
    for (let round = 0; round < 5; round++) await Promise.all(Array.from({ length: 8 }, start));
  });

  it('can be opened by many processes at the same time if the default isolation is serializable', async () => {
    const options = '-c default_transaction_isolation=serializable';
    const strict = new pg.Pool({ connectionString: server.url, max: 8, options });
    const open = (): Promise<unknown> => createHoldfast(strict);
    await Promise.all(Array.from({ length: 40 }, open)).finally(() => strict.end());
  });

  it('protects an already protected table without waiting for transactions that use it', async () => {
    await pool.query(`drop table if exists event;
      create table event (id int) partition by list (id);
      create table event_1 partition of event for values in (1)`);
    const protect = async (): Promise<void> => {
      await protectTable(pool, 'seat', { lock: 'seat/{id}' });
      await protectTable(pool, 'event', { lock: 'events' });
    };
    await protect();
    await transaction(async (tx) => {
      await tx.query('select * from seat, event');
      await protect();
    });
    // Protecting the table again restores a trigger that was disabled, for example for an import.
    await pool.query('alter table seat disable trigger all');
    await protect();
    await expect(pool.query('delete from seat')).resolves.toBeDefined();
    await expect(pool.query(`insert into seat values ('1')`)).rejects.toMatchObject({
      code: 'HF002',
    });
  });

  it('can open and protect a table again while another transaction has locked one of its partitions', async () => {
    await pool.query(`drop table if exists event;
      create table event (id int) partition by list (id);
      create table event_1 partition of event for values in (1)`);
    await protectTable(pool, 'event', { lock: 'events' });
    const options = '-c lock_timeout=1000';
    const starting = new pg.Pool({ connectionString: server.url, max: 1, options });
    await transaction(async (tx) => {
      await tx.query('lock table event_1 in access exclusive mode');
      await createHoldfast(starting);
      await protectTable(starting, 'event', { lock: 'events' });
    }).finally(() => starting.end());
  });

  it("times out instead of blocking other queries when it protects a table that's in use", async () => {
    await transaction(async (tx) => {
      await tx.query('select * from seat');
      await expect(protectTable(pool, 'seat', { lock: 'seats' })).rejects.toMatchObject({
        code: 'deadline-exceeded',
        message: expect.stringContaining('Try again'),
      });
    });
    await protectTable(pool, 'seat', { lock: 'seats' });
  });

  it.each(RULE_CASES)('follows the fencing rule: $name', async ({ floor = 0, steps }) => {
    await pool.query('update holdfast_guard.floor set token = $1', [floor]);
    const holdfast = await createHoldfast(pool, { lock: 'r', kind: 'read-write-lock' });
    for (const step of steps) {
      const grant = grantOfStep('r', step);
      const rule = step.access === 'single-use' ? step.access : undefined;
      const shown =
        step.access === 'fence'
          ? holdfast.fence(grant)
          : holdfast.withFence(grant, () => {}, { rule });
      const verdict = await shown.then(
        () => 'admitted',
        (error) => error.code,
      );
      expect(verdict, JSON.stringify(step)).toBe(step.expected);
    }
  });

  it('names the newer holder when it rejects a stale token', async () => {
    await guard.fence({ ...held('seat/1', 34), holder: 'worker-2' });
    const stale = guard.fence(held('seat/1', 33));
    await expect(stale).rejects.toThrow(
      /^Stale fencing token 33: .* token 34 from a newer lock holder \(worker-2 at 20/,
    );
  });

  it('rejects a serialized grant without the `lock` option, and a write under a read lock', async () => {
    const text = JSON.stringify(held('seat/1', 5));
    const clear = (tx: pg.PoolClient) => tx.query('delete from seat');
    await expect(guard.withFence(text, clear)).rejects.toThrow('say which lock the callback');
    await guard.withFence([text], clear, { lock: 'seat/1' });
    const reader = { ...held('r', 5), kind: 'read-write-lock', mode: 'read' } as const;
    await expect(guard.withFence(reader, clear)).rejects.toThrow('read-only transaction');
  });

  it('prunes unused high-water marks, but keeps any that were recently read or are ahead of the clock', async () => {
    const marks = { unused: 5, read: 3, invented: 2 ** 52 };
    for (const [lock, token] of Object.entries(marks)) await guard.fence(held(lock, token));
    await transaction((tx) => admitRead(tx, held('unused', 8)));
    await pool.query(
      `update holdfast_guard.mark set at = '2020-01-01'; update holdfast_guard.reader set at = '2020-01-01'`,
    );
    await transaction((tx) => admitRead(tx, held('read', 4)));
    const forgetful = await createHoldfast(pool, { markRetention: '1h' });
    const unaware = transaction(async (tx) => {
      await tx.query('set transaction isolation level repeatable read; select from seat');
      await forgetful.fence(held('used', 2));
      await forgetful.close();
      await admit(tx, held('new', 7));
    });
    await expect(unaware).rejects.toMatchObject({ code: 'conflict' });
    const { rows } = await pool.query('select resource from holdfast_guard.mark order by 1');
    expect(rows.map(({ resource }) => resource)).toEqual(['invented', 'read', 'used']);
    await expect(guard.fence(held('unused', 7))).rejects.toMatchObject({ code: 'token-too-old' });
    await guard.fence(held('used', 2));
    await guard.fence(held('unused', 9));
  });

  it("continues pruning on the next call if one sweep can't remove all unused marks", async () => {
    await pool.query(
      `insert into holdfast_guard.mark (resource, mark, at) select n, 1, '2020-01-01' from generate_series(1, 10001) n`,
    );
    await using forgetful = await createHoldfast(pool, { markRetention: '1h' });
    const useAndCount = async () => {
      await forgetful.fence(held('used', 2));
      return (await pool.query('select from holdfast_guard.mark')).rowCount;
    };
    await expect.poll(useAndCount).toBe(1);
  });

  it("escapes any string correctly in SQL, regardless of the session's settings", async () => {
    const unit = fc.oneof(
      fc.constantFrom(...`'"\\$?;-\n`),
      fc.string({ unit: 'binary', maxLength: 1 }),
    );
    const samples = await fc.sample(fc.string({ unit }), { numRuns: 2_000 });
    const texts = samples.filter((text) => !text.includes('\0'));
    const select = `select encode(convert_to(one, 'UTF8'), 'hex') as hex from unnest(${literal(texts)}) one`;
    for (const setting of ['standard_conforming_strings = off', `client_encoding = 'SJIS'`]) {
      const { rows } = await transaction((tx) =>
        tx.query(`set local ${setting}`).then(() => tx.query(select)),
      );
      expect(rows.map(({ hex }) => String(Buffer.from(hex, 'hex')))).toEqual(texts);
    }
    await expect(guard.fence(held('a\0', 5))).rejects.toMatchObject({ code: 'invalid-argument' });
  });

  it("rejects a number that's larger than the maximum token", async () => {
    const call = transaction((tx) => admit(tx, held('r', 2 ** 53)));
    await expect(call).rejects.toMatchObject({ code: 'invalid-token' });
  });

  it('reports an unreachable database as `unavailable` with the outcome `rejected`', async () => {
    const opening = createHoldfast(new pg.Pool({ host: '127.0.0.1', port: 1 }));
    await expect(opening).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
  });

  it.skipIf(!hasPooler)('reports a rejected login, even behind PgBouncer', async () => {
    for (const { url } of [server, pooler]) {
      const stranger = new pg.Pool({ connectionString: url.replace('postgres@', 'nobody@') });
      await expect(createHoldfast(stranger)).rejects.toMatchObject({ code: 'unauthenticated' });
    }
  });

  it('accepts a token for reading in plain SQL after it was accepted for writing', async () => {
    await transaction((tx) => admit(tx, held('r', 5)));
    const read = `begin; select holdfast_guard.fence('r', 5, 'read'); commit`;
    await expect(pool.query(read)).resolves.toBeDefined();
  });

  it("rejects writes after the column that determines each row's lock is renamed", async () => {
    await pool.query(`insert into seat values ('1', 'x')`);
    await protectTable(pool, 'seat', { lock: 'seat/{id}' });
    await pool.query('alter table seat rename id to number');
    const write = (lock: string): Promise<unknown> =>
      guard.withFence(held(lock, 5), (tx) => tx.query(`update seat set owner = 'y'`));
    for (const lock of ['seat/1', 'seat/']) {
      await expect(write(lock)).rejects.toMatchObject({
        code: '42703',
        message: expect.stringContaining('no column id'),
        hint: expect.stringContaining('unprotect'),
      });
    }
    await expect(protectTable(pool, 'seat', { lock: 'seat/{id}' })).rejects.toThrow('no column id');
    await expect(protectTable(pool, 'seat', { lock: '{number}/{id}' })).rejects.toThrow(
      'exactly one column',
    );
    await unprotectTable(pool, 'seat');
    await protectTable(pool, 'seat', { lock: 'seat/{number}' });
    await write('seat/1');
  });

  it('discards a high-water mark if its transaction or savepoint is rolled back', async () => {
    await protectTable(pool, 'seat', { lock: 'seats' });
    await transaction(async (tx) => {
      await tx.query('savepoint s');
      await admit(tx, held('seats', 50));
      await tx.query('rollback to savepoint s');
      await tx.query('savepoint t');
      await expect(tx.query(`insert into seat values ('1', 'x')`)).rejects.toMatchObject({
        code: 'HF002',
      });
      await tx.query('rollback to savepoint t');
    });
    expect(await markOf(pool, 'seats')).toBe(0);
  });

  it("makes a newer token wait until the older holder's transaction commits", async () => {
    const older = await pool.connect();
    await older.query('begin');
    await admit(older, held('r', 33));
    const order: string[] = [];
    const newer = transaction((tx) => admit(tx, held('r', 34))).then(() => order.push('newer'));
    await new Promise((resolve) => setTimeout(resolve, 100));
    order.push('older');
    await older.query('commit');
    older.release();
    await newer;
    expect(order).toEqual(['older', 'newer']);
  });

  it('keeps the highest token as the high-water mark after concurrent writes', async () => {
    const tokens = Array.from({ length: 40 }, (_, i) => ((i * 17) % 40) + 1);
    const admitted: number[] = [];
    await Promise.all(
      tokens.map((token) =>
        transaction(async (tx) => {
          await admit(tx, held('race', token));
          await tx.query(`insert into account values ($1, 1)`, [String(token)]);
        }).then(
          () => admitted.push(token),
          () => {},
        ),
      ),
    );
    expect(await markOf(pool, 'race')).toBe(40);
    expect(admitted).toContain(40);
    expect((await pool.query('select * from account')).rowCount).toBe(admitted.length);
  });

  it('rejects unfenced writes to a protected table from psql, and says what to do', async () => {
    await protectTable(pool, 'seat', { lock: 'seats' });
    for (const statement of [
      `insert into seat values ('1', 'ghost')`,
      `update seat set owner = 'ghost'`,
      'delete from seat',
      'truncate seat',
    ]) {
      const { code, stderr } = await server.psql(statement);
      expect(code).not.toBe(0);
      expect(stderr).toContain("Table public.seat is protected by the lock 'seats'");
      expect(stderr).toContain(`select holdfast_guard.fence('seats', TOKEN)`);
    }
    const passing = await server.psql(
      `begin; select holdfast_guard.fence('seats', 34); insert into seat values ('1', 'p'); commit`,
    );
    expect(passing).toMatchObject({ code: 0 });
    expect((await server.psql(`update seat set owner = 'ghost'`)).code).not.toBe(0);
    const stale = await server.psql(
      `begin; select holdfast_guard.fence('seats', 33); update seat set owner = 'x'; commit`,
    );
    expect(stale.stderr).toContain(
      'Stale fencing token 33: this resource has already seen token 34',
    );
    expect((await server.psql('select owner from seat')).stdout).toBe('p');
  });

  it('rejects a token check outside a transaction, where it would protect nothing', async () => {
    const bare = await pool.connect();
    try {
      await expect(admit(bare, held('r', 5))).rejects.toMatchObject({
        code: 'invalid-argument',
        message: expect.stringContaining('outside of a transaction'),
      });
      expect((await server.psql(`select holdfast_guard.fence('r', 5)`)).stderr).toContain(
        'outside',
      );
      await expect(admitRead(bare, held('r', 5))).rejects.toThrow('outside');
      expect(await markOf(pool, 'r')).toBe(0);
      await bare.query('begin');
      await admitRead(bare, held('r', 4));
      await admit(bare, held('r', 5));
      await admitRead(bare, held('r', 5));
      await bare.query('commit');
      // It's rejected outside a transaction even though it wouldn't advance the high-water mark.
      await expect(admitRead(bare, held('r', 5))).rejects.toThrow('outside');
      // The check works when it's sent in one string with the rest of its transaction.
      await bare.query('begin');
      for (const text of [
        `select holdfast_guard.fence('r', 5); insert into account values ('a', 1); commit`,
        `/* trace */ begin; select holdfast_guard.fence('r', 5); delete from account; commit`,
        `select holdfast_guard.fence('r', 5); delete from account`,
        `select '/* --', holdfast_guard.fence('r', 5); /* trace */ delete from account`,
      ]) {
        await bare.query(text);
      }
      for (const text of [
        `/* trace */ select holdfast_guard.fence('r', 5); -- trace`,
        `select holdfast_guard.fence('r', 5) /* a; b */`,
        `select holdfast_guard.fence('r; s', 5) -- a; b`,
        `select holdfast_guard.fence('r', 5), $$; it's$$, $a$; b$a$ as "; c"`,
      ]) {
        await expect(bare.query(text), text).rejects.toMatchObject({ code: 'HF004' });
      }
      await bare.query('set standard_conforming_strings = off');
      await bare.query(`begin; select holdfast_guard.fence('r', 5); delete from account; commit`);
      await bare.query('reset standard_conforming_strings');
      // The check also works inside a DO block, which is a single statement.
      await bare.query(`do $$ begin perform holdfast_guard.fence('r', 6); end $$`);
      expect(await markOf(pool, 'r')).toBe(6);
    } finally {
      bare.release();
    }
  });

  it("protects partitions, even when they're written to or truncated directly", async () => {
    await pool.query(`drop table if exists event;
      create table event (id int, day int) partition by list (day);
      create table event_1 partition of event for values in (1)`);
    await protectTable(pool, 'event', { lock: 'events' });
    await pool.query('create table event_2 partition of event for values in (2)');
    await transaction(async (tx) => {
      await admit(tx, held('events', 1));
      await tx.query('insert into event values (1, 1), (2, 2)');
    });
    for (const statement of [
      'insert into event_1 values (3, 1)',
      'update event_2 set id = 3',
      'delete from event_1',
      'truncate event_1',
      'truncate event',
    ]) {
      await expect(pool.query(statement), statement).rejects.toMatchObject({ code: 'HF002' });
    }
    const mistyped = protectTable(pool, 'evnet', { lock: 'events' });
    await expect(mistyped).rejects.toMatchObject({ code: 'invalid-argument' });
    await expect(protectTable(pool, 'event', { lock: 'others' })).rejects.toThrow(
      "by the lock 'events'",
    );
    for (const missing of ['', undefined]) {
      const unnamed = protectTable(pool, 'seat', { lock: missing as string });
      await expect(unnamed).rejects.toThrow('A lock name is required to protect table');
    }
    await protectTable(pool, 'event', { lock: 'events' });
    await expect(pool.query('truncate event_2')).rejects.toMatchObject({ code: 'HF002' });
  });

  it("rejects writes through a parent table, even one that's attached later", async () => {
    await pool.query(`drop table if exists parent, base cascade;
      create table parent (id int, day int) partition by list (day);
      create table part partition of parent for values in (1);
      create table late (id int, day int);
      create table base (id int);
      create table child () inherits (base);
      insert into part values (1, 1);
      insert into late values (1, 2);
      insert into child values (1)`);
    for (const table of ['part', 'late', 'child'])
      await protectTable(pool, table, { lock: `lock/${table}` });
    await pool.query('alter table parent attach partition late for values in (2)');
    await unprotectTable(pool, 'parent');
    for (const [statement, lock] of [
      ['update parent set id = 2', 'lock/part'],
      ['update parent set id = 2 where day = 2', 'lock/late'],
      ['insert into parent values (2, 1)', 'lock/part'],
      ['delete from parent', 'lock/part'],
      ['truncate parent', 'lock/part'],
      ['truncate late', 'lock/late'],
      ['update base set id = 2', 'lock/child'],
      ['delete from base', 'lock/child'],
      ['truncate base', 'lock/child'],
    ]) {
      await expect(pool.query(statement!), statement).rejects.toThrow(
        `protected by the lock '${lock}'`,
      );
    }
    await guard.withFence(held('lock/part', 1), (tx) =>
      tx.query('update parent set id = 3 where day = 1'),
    );
  });

  it("derives the same lock name for a row regardless of the session's settings", async () => {
    const settings = `set local timezone = 'Europe/Berlin'; set local datestyle = 'SQL, DMY';
      set local intervalstyle = 'sql_standard'; set local extra_float_digits = -5;
      set local bytea_output = 'escape'`;
    const time = new Date(Date.UTC(2026, 0, 31, 23, 59, 59, 120));
    for (const [type, value, name] of [
      ['timestamptz', time, time.toISOString()],
      ['timestamptz', 'infinity', 'infinity'],
      ['timestamptz', '0044-03-15 00:00:00+00 BC', '0044-03-15T00:00:00+00:00 BC'],
      ['timestamp', '2026-01-31 23:59:59', '2026-01-31T23:59:59'],
      ['date', '2026-01-31', '2026-01-31'],
      ['interval', '1 day 2 hours', '1 day 02:00:00'],
      ['double precision', 0.1 + 0.2, String(0.1 + 0.2)],
      ['bytea', Buffer.from([1, 255]), '\\x01ff'],
      ['bigint', '9007199254740993', '9007199254740993'],
    ]) {
      await pool.query(`drop table if exists slot; create table slot (id ${type})`);
      await protectTable(pool, 'slot', { lock: 'slot/{id}' });
      await guard.withFence(held(`slot/${name}`, 1), async (tx) => {
        await tx.query(settings);
        await tx.query('insert into slot values ($1)', [value]);
      });
    }
  });

  it('protects rows that do not fit into jsonb', async () => {
    await pool.query('drop table if exists event; create table event (id int, body json)');
    await protectTable(pool, 'event', { lock: 'event/{id}' });
    const body = String.raw`{"text": "a\u0000b"}`;
    await guard.withFence(held('event/1', 1), async (tx) => {
      await tx.query('insert into event values (1, $1)', [body]);
      await tx.query(`update event set body = '{}'`);
      await tx.query('update event set body = $1', [body]);
      await tx.query('delete from event');
      await tx.query('insert into event values (1, $1)', [body]);
    });
    for (const statement of ['update event set id = 2', 'delete from event']) {
      const bare = pool.query(statement);
      await expect(bare).rejects.toThrow("protected by the lock 'event/1'");
    }
    const other = guard.withFence(held('event/1', 1), (tx) => tx.query('update event set id = 2'));
    await expect(other).rejects.toThrow("protected by the lock 'event/2'");
  });

  it.each(['LATIN1', 'SQL_ASCII'])(
    'rejects a %s database before installing anything',
    async (encoding) => {
      const name = encoding.toLowerCase();
      await pool.query(
        `create database ${name} encoding '${encoding}' locale 'C' template template0`,
      );
      const other = new pg.Pool({ connectionString: server.url.replace(/postgres$/, name) });
      onTestFinished(() => other.end());
      for (const options of [{ locks: 'memory:', allowUnsafe: true }, {}]) {
        await expect(createHoldfast(other, options)).rejects.toMatchObject({
          code: 'unsupported',
          message: expect.stringMatching(`${encoding}.*ENCODING 'UTF8' TEMPLATE template0`),
        });
      }
      expect(
        (await other.query(`select from pg_namespace where nspname ~ 'holdfast'`)).rowCount,
      ).toBe(0);
    },
  );

  it("can't be tricked into using an operator or a function that the caller defined", async () => {
    await protectTable(pool, 'seat', { lock: 'seat/{id}' });
    await transaction(async (tx) => {
      await admit(tx, held('seat/1', 1));
      await tx.query(`insert into seat values ('1', 'a')`);
    });
    const { stderr } = await server.psql(`
      create schema evil;
      create function evil.mine(text, text) returns text language sql as $$ select 'seat/2' $$;
      create operator evil.|| (leftarg = text, rightarg = text, function = evil.mine);
      set search_path = evil, public, pg_catalog;
      begin;
      select holdfast_guard.fence('seat/2', 1);
      update public.seat set owner = 'ghost';
      commit`);
    expect(stderr).toContain("protected by the lock 'seat/1'");
  });

  it('waits at most a minute for an earlier holder if the session has no `lock_timeout`', async () => {
    await pool.query(`create table limits (text text);
      create function note_limit() returns trigger language plpgsql as $$
        begin insert into public.limits values (current_setting('lock_timeout')); return new; end $$;
      create trigger note_limit before insert on holdfast_guard.mark
        for each row execute function note_limit()`);
    try {
      for (const setting of ['0', '5s']) {
        await transaction(async (tx) => {
          await tx.query(`set local lock_timeout = '${setting}'`);
          await admit(tx, held(setting, 5));
          await admitRead(tx, held('s', 5));
          const { rows } = await tx.query('show lock_timeout');
          expect(rows).toEqual([{ lock_timeout: setting }]);
        });
      }
      const { rows } = await pool.query('select text from limits');
      expect(rows.map(({ text }) => text)).toEqual(['1min', '1min', '5s', '5s']);
    } finally {
      await pool.query('drop function note_limit cascade; drop table limits');
    }
  });

  it("doesn't change the session's or the transaction's lock_timeout", async () => {
    const options = '-c lock_timeout=7s';
    const session = new pg.Pool({ connectionString: server.url, max: 1, options });
    const steps: ((tx: pg.PoolClient) => Promise<unknown>)[] = [
      (tx) => admit(tx, held('r', 5)),
      (tx) => admitRead(tx, held('s', 5)),
      (tx) => tx.query(`select holdfast_guard.protect('seat', 'seats')`),
    ];
    for (const step of steps) {
      await transaction(async (tx) => {
        await tx.query('set local lock_timeout = 0');
        await step(tx);
        expect((await tx.query('show lock_timeout')).rows).toEqual([{ lock_timeout: '0' }]);
      }, session);
      expect((await session.query('show lock_timeout')).rows).toEqual([{ lock_timeout: '7s' }]);
    }
    await session.end();
  });

  it('accepts a token even if the session checks constraints immediately', async () => {
    await transaction(async (tx) => {
      await tx.query('set constraints all immediate');
      await admit(tx, held('r', 5));
      await tx.query(`insert into account values ('a', 1)`);
    });
    expect(await markOf(pool, 'r')).toBe(5);
  });

  it("doesn't let a read authorize a write or use up a single-use token", async () => {
    await protectTable(pool, 'seat', { lock: 'r' });
    const grant = held('r', 5);
    const read = () => transaction((tx) => admitRead(tx, grant));
    const writeOnce = () => guard.withFence(grant, async () => {}, { rule: 'single-use' });
    const writeAsReader = transaction(async (tx) => {
      await admitRead(tx, grant);
      await tx.query('delete from seat');
    });
    await expect(writeAsReader).rejects.toMatchObject({ code: 'HF002' });
    await read();
    await writeOnce();
    await read();
    await expect(writeOnce()).rejects.toThrow('a single-use token works only once');
  });

  it('rejects a grant from a second lock backend with `backend-mismatch`', async () => {
    const show = (backendId: string): Promise<unknown> =>
      guard.withFence({ ...held('r', 5), backendId }, async () => {});
    await show('a');
    await expect(show('b')).rejects.toMatchObject({ code: 'backend-mismatch' });
    const read = (backendId: string): Promise<unknown> =>
      transaction((tx) => admitRead(tx, { ...held('other', 6), backendId }));
    await read('a');
    await expect(read('b')).rejects.toMatchObject({ code: 'backend-mismatch' });
  });

  it("with one lock per row, rejects a write to a row whose lock the transaction doesn't hold", async () => {
    await protectTable(pool, 'seat', { lock: 'seat/{id}' });
    await transaction(async (tx) => {
      await admit(tx, held('seat/1', 10));
      await tx.query(`insert into seat values ('1', 'a')`);
      await tx.query('savepoint s');
      await expect(tx.query(`insert into seat values ('2', 'a')`)).rejects.toThrow("'seat/2'");
      await tx.query('rollback to savepoint s');
      await expect(tx.query(`update seat set id = '2'`)).rejects.toThrow("'seat/2'");
      await tx.query('rollback to savepoint s');
      await expect(tx.query('truncate seat')).rejects.toThrow("can't be truncated");
      await tx.query('rollback to savepoint s');
      await admit(tx, held('seat/2', 3));
      await tx.query(`update seat set id = '2'`);
    });
    expect((await server.psql('select id from seat')).stdout).toBe('2');
  });

  const createApp = `do $$ begin create role app; exception when duplicate_object then null; end $$`;

  it('cannot be bypassed by a role that may only write to the table', async () => {
    await pool.query(createApp);
    await pool.query('grant all on seat to app');
    await protectTable(pool, 'seat', { lock: 'seats' });
    const flood = `set role app; begin; select holdfast_guard.fence('seats', 9007199254740991); commit`;
    expect((await server.psql(flood)).stderr).toContain('permission denied');
    await pool.query(installSql({ apps: ['app'] }));
    const { stderr } = await server.psql(`set role app; update holdfast_guard.mark set mark = 0`);
    expect(stderr).toContain('permission denied');
    const forged = await server.psql(
      `set role app; begin; select set_config('holdfast.passed', 'seats', true);
       insert into seat values ('1', 'ghost'); commit`,
    );
    expect(forged.stderr).toContain('is protected');
    const allowed = await server.psql(
      `set role app; begin; select holdfast_guard.fence('seats', 5); insert into seat values ('1', 'a'); commit`,
    );
    expect(allowed.code).toBe(0);
  });

  it.skipIf(!hasPooler)(
    "doesn't carry a token check over to the next transaction on a pooled connection (PgBouncer)",
    async () => {
      await protectTable(pool, 'seat', { lock: 'seats' });
      const pooled = new pg.Pool({ connectionString: pooler.url, max: 10 });
      try {
        await Promise.all(
          Array.from({ length: 30 }, async (_, i) => {
            if (i % 2) {
              await transaction(async (tx) => {
                await admit(tx, held('seats', 7));
                await tx.query('insert into seat values ($1, $2)', [`with-${i}`, 'a']);
              }, pooled);
            } else {
              const bare = pooled.query('insert into seat values ($1, $2)', [`without-${i}`, 'a']);
              await expect(bare).rejects.toMatchObject({ code: 'HF002' });
            }
          }),
        );
        const { rows } = await pool.query(`select count(*)::int as n from seat`);
        expect(rows).toEqual([{ n: 15 }]);
      } finally {
        await pooled.end();
      }
    },
  );

  it("keeps one high-water mark per lock, regardless of the guard's options", async () => {
    const shared = { ...held('orders', 9), kind: 'read-write-lock', mode: 'write' } as const;
    const readWrite = await createHoldfast(pool, { kind: 'read-write-lock' });
    const write = (
      by: Holdfast<pg.PoolClient>,
      grant: PresentedGrant,
      options = {},
    ): Promise<unknown> => by.withFence(grant, (tx) => tx.query('delete from seat'), options);
    await write(readWrite, shared);
    const stale = write(readWrite, { ...shared, token: 5 }, { lock: 'orders' });
    await expect(stale).rejects.toThrow('token 5: this resource has already seen token 9');
    // A plain lock and a read-write lock of the same name are different locks, for a protected table too.
    await protectTable(pool, 'seat', { lock: 'orders' });
    await write(guard, held('orders', 3), { lock: 'orders' });
    const other = write(readWrite, shared, { lock: 'orders' });
    await expect(other).rejects.toMatchObject({ code: 'wrong-lock' });
    expect(await markOf(pool, '.holdfast/read-write-lock//orders')).toBe(9);
    expect(await markOf(pool, 'orders')).toBe(3);
  });

  it("rejects a grant that doesn't match the guard's `lock` or `kind` option", async () => {
    const orders = await createHoldfast(pool, { lock: 'orders' });
    const permits = await createHoldfast(pool, { kind: 'semaphore' });
    const pass = (by: Holdfast<pg.PoolClient>, lock: string, expected?: string): Promise<unknown> =>
      by.withFence(held(lock, 5), async () => {}, expected ? { lock: expected } : {});
    await pass(orders, 'orders');
    const wrong = { code: 'wrong-lock' };
    await expect(pass(orders, 'seats')).rejects.toMatchObject(wrong);
    await expect(pass(orders, 'orders', 'seats')).rejects.toMatchObject(wrong);
    await expect(pass(permits, 'orders')).rejects.toThrow('protected by a semaphore');
    await expect(orders.fence(held('seats', 5))).rejects.toMatchObject(wrong);
    const long = guard.withFence(held('x'.repeat(513), 5), async () => {});
    await expect(long).rejects.toMatchObject({ code: 'invalid-argument' });
  });

  it('accepts a semaphore permit whose name has the maximum length', async () => {
    const permits = await createHoldfast(pool, { kind: 'semaphore' });
    const permit = { ...held('x'.repeat(512), 5), kind: 'semaphore', slot: 7 } as const;
    await permits.withFence(permit, async () => {});
    await expect(permits.fence({ ...permit, token: 4 })).rejects.toThrow(
      'token 4: this resource has already seen token 5',
    );
    await permits.fence({ ...permit, token: 4, slot: 6 });
  });

  it('makes newer writers wait for readers, and rejects older writers', async () => {
    await transaction((tx) => admit(tx, held('r', 10)));
    const reader = await pool.connect();
    await reader.query('begin');
    await admitRead(reader, held('r', 20));
    let wrote = false;
    const writer = transaction((tx) => admit(tx, held('r', 30))).then(() => {
      wrote = true;
    });
    await new Promise((resolve) => setTimeout(resolve, 100));
    expect(wrote).toBe(false);
    await reader.query('commit');
    reader.release();
    await writer;
    await expect(transaction((tx) => admitRead(tx, held('r', 20)))).rejects.toThrow(
      'Stale fencing token 20: this resource has already seen token 30',
    );
    await transaction((tx) => admitRead(tx, held('r', 40)));
    await transaction((tx) => admitRead(tx, held('r', 35)));
    await expect(transaction((tx) => admit(tx, held('r', 39)))).rejects.toThrow(
      'Stale fencing token 39: this resource has already seen token 40',
    );
  });

  it('accepts concurrent readers, each with its own grant', async () => {
    await transaction((tx) => admit(tx, held('r', 10)));
    const read = (token: number, meanwhile = async () => {}): Promise<void> =>
      transaction(async (tx) => {
        await tx.query(`set local lock_timeout = '5s'`);
        await admitRead(tx, held('r', token));
        await meanwhile();
      });
    await read(20);
    await read(21, () => read(23, () => read(22, () => read(21))));
    // The rows of older readers do not accumulate.
    await read(24);
    const { rows } = await pool.query('select token::int from holdfast_guard.reader');
    expect(rows).toEqual([{ token: 24 }]);
    await expect(transaction((tx) => admit(tx, held('r', 23)))).rejects.toThrow(
      'Stale fencing token 23: this resource has already seen token 24',
    );
  });

  it('rejects an older writer that waited for a reader', async () => {
    await transaction((tx) => admit(tx, held('r', 10)));
    let older: Promise<unknown> | undefined;
    await transaction(async (tx) => {
      await admitRead(tx, held('r', 20));
      older = transaction((late) => admit(late, held('r', 15))).catch((error) => error);
      await new Promise((resolve) => setTimeout(resolve, 100));
    });
    expect(await older).toMatchObject({ code: 'stale-token', details: { token: 15, mark: 20 } });
  });

  it('accepts serializable writers of different locks at the same time', async () => {
    const write = (lock: string, meanwhile = async () => {}): Promise<void> =>
      transaction(async (tx) => {
        await tx.query('set transaction isolation level serializable');
        await admit(tx, held(lock, 5));
        await meanwhile();
      });
    await write('a', () => write('b', () => write('c')));
    // Once the planner knows how small the guard's tables are, it prefers to scan them.
    await pool.query('vacuum analyze');
    await write('d', () => write('e', () => write('f')));
  });

  it('detects a newer reader that finished after the writer took its snapshot', async () => {
    await transaction((tx) => admit(tx, held('r', 10)));
    for (const level of ['repeatable read', 'serializable']) {
      const write = transaction(async (tx) => {
        await tx.query(`set transaction isolation level ${level}`);
        await tx.query('select from account');
        await transaction((reader) => admitRead(reader, held('r', 20)));
        await admit(tx, held('r', 15));
      });
      await expect(write, level).rejects.toMatchObject({ code: 'conflict' });
      await pool.query('delete from holdfast_guard.reader');
      await transaction(async (tx) => {
        await tx.query(`set transaction isolation level ${level}`);
        await admit(tx, held('r', 10));
      });
    }
  });

  it('can be installed even while another role holds advisory locks that could block the installation', async () => {
    await pool.query('create role stranger login');
    await pool.query('create database fresh');
    const url = server.url.replace(/postgres$/, 'fresh');
    const fresh = new pg.Pool({ connectionString: url, max: 6, options: '-c lock_timeout=5000' });
    const stranger = new pg.Client(url.replace('postgres@', 'stranger@'));
    try {
      await stranger.connect();
      await stranger.query(`
        select pg_advisory_lock(hashtextextended('holdfast_guard install', 0));
        select pg_advisory_lock(hashtextextended('holdfast_guard protect', 0))`);
      await Promise.all(Array.from({ length: 6 }, () => createHoldfast(fresh)));
      await stranger.query(`begin; select holdfast_guard.mark_of('a')`);
      await fresh.query('create table seat (id text)');
      const protect = (): Promise<void> => protectTable(fresh, 'seat', { lock: 'seats' });
      await Promise.all([createHoldfast(fresh), protect(), protect()]);
    } finally {
      await stranger.end();
      await fresh.end();
    }
  });

  it('fails to open if its `fence` function was replaced by one that accepts stale tokens', async () => {
    await Promise.all(Array.from({ length: 4 }, () => pool.query(installSql())));
    await pool.query('create database bare');
    const bare = new pg.Pool({ connectionString: server.url.replace(/postgres$/, 'bare'), max: 2 });
    try {
      await createHoldfast(bare);
      await bare.query(
        `create or replace function holdfast_guard.fence(lock text, token bigint,
           rule text default 'reusable', holder text default null,
           session text default null, backend_id text default null, namespace text default null,
           is_permanent boolean default false, wait_ms integer default null) returns bigint
         language sql as 'select token'`,
      );
      await expect(createHoldfast(bare)).rejects.toThrow('it accepted a stale fencing token');
    } finally {
      await bare.end();
    }
  });

  it("doesn't apply the database's default privileges to its objects", async () => {
    await pool.query(createApp);
    await pool.query('create database generous');
    const url = server.url.replace(/postgres$/, 'generous');
    const generous = new pg.Pool({ connectionString: url, max: 1 });
    try {
      await generous.query(`alter default privileges grant all on tables to app;
        alter default privileges grant all on functions to app`);
      await generous.query(installSql());
      for (const text of [
        'update holdfast_guard.mark set mark = 0',
        `select holdfast_guard.fence('r', 5)`,
      ]) {
        const use = generous.query(`set role app; ${text}`);
        await expect(use, text).rejects.toThrow('permission denied');
      }
      expect(await markOf(generous, 'r')).toBe(0);
    } finally {
      await generous.end();
    }
  });

  it('rejects unknown columns and roles as invalid arguments', async () => {
    const invalid = { code: 'invalid-argument', outcome: 'rejected' };
    await expect(protectTable(pool, 'seat', { lock: 'seat/{nr}' })).rejects.toMatchObject(invalid);
    await expect(pool.query(installSql({ apps: ['ap'] }))).rejects.toThrow('does not exist');
  });
});
