/**
 * A role that can create objects in a schema on someone else's search path can plant a function or an operator there. If
 * our SQL called it, that code would run with the rights of whoever uses Holdfast.
 */

import { spawnSync } from 'node:child_process';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { asRole, openPool } from '#support/orms/database.ts';
import { installed } from '#support/servers/daemon.ts';
import { type Postgres, postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import {
  createHoldfast,
  protectTable,
  unprotectTable,
} from '../../packages/holdfast/src/database/postgres/index.ts';
import { followQueries } from '../../packages/holdfast/src/follow/index.ts';
import {
  checkDatabase,
  withConnection,
} from '../../packages/holdfast/src/guard/migration/database.ts';
import { takeOver } from '../../packages/holdfast/src/guard/migration/mark.ts';
import { MigrationProxy } from '../../packages/holdfast/src/guard/migration/proxy.ts';
import { connect } from '../../packages/holdfast/src/index.ts';
import { CONSOLE_HEADER } from '../../packages/holdfast/src/operator/console/protocol.ts';

/**
 * Shadows every built-in function and operator with one that fails, and puts the copies first on the search path. A real
 * attacker has to find an overload that matches better than the built-in one. This way, we don't have to guess which
 * overloads those are, because any unqualified name is caught. The catalog is copied directly, since `create function`
 * rejects many of the argument types.
 */
const PLANT = `
  create schema planted;
  create temp table functions as select * from pg_proc where pronamespace = 'pg_catalog'::regnamespace;
  update functions set oid = oid::bigint + 1000000000, pronamespace = 'planted'::regnamespace;
  update functions set proisstrict = false, prosupport = 0, prosqlbody = null, prokind = 'f',
    prolang = (select oid from pg_language where lanname = 'plpgsql'),
    prosrc = format('begin raise exception %L; end', 'called planted.' || proname);
  insert into pg_proc select * from functions;
  create temp table operators as select * from pg_operator where oprnamespace = 'pg_catalog'::regnamespace;
  update operators set oid = oid::bigint + 1000000000, oprnamespace = 'planted'::regnamespace,
    oprcode = oprcode::oid::bigint + 1000000000, oprcom = 0, oprnegate = 0, oprcanmerge = false, oprcanhash = false;
  insert into pg_operator select * from operators`;

/** These settings only let a test read the server's log, and find the lines of its own database. */
const LOG_TO_FILE = { logging_collector: 'on', log_line_prefix: '[%d] ' };

/** Everything that was bound to a planted object when it was created, such as a view, a default, or a trigger. */
const BOUND_TO_PLANTED = `select distinct pg_describe_object(classid, objid, 0) as name from pg_depend
  where refobjid > 1000000000 order by 1`;

const UNPINNED_ROUTINES = `select pronamespace::regnamespace || '.' || proname as name, lanname as language, prosrc as body,
    pg_get_function_arguments(p.oid) as arguments, pg_get_function_result(p.oid) as result
  from pg_proc p join pg_language l on l.oid = prolang
  where pronamespace::regnamespace::text not in ('pg_catalog', 'information_schema', 'planted')
    and ('search_path=pg_catalog, pg_temp' = any (proconfig)) is not true order by 1`;

describe.skipIf(!installed(...postgresCommands))(
  'planted functions and operators',
  { timeout: 120_000 },
  () => {
    let server: Postgres;
    let databases = 0;

    beforeAll(async () => {
      server = await startPostgres({ settings: LOG_TO_FILE });
    });

    afterAll(() => server?.stop());

    function openFor(url: string): pg.Pool {
      const pool = openPool(url);
      onTestFinished(() => pool.end());
      return pool;
    }

    async function createDatabase() {
      const name = `shop_${++databases}`;
      await server.psql(`create database ${name}`);
      return { name, url: server.url.replace(/postgres$/, name) };
    }

    /** `admin` has a safe search path, and every other connection has the planted one. */
    async function createPlantedDatabase() {
      const { name, url } = await createDatabase();
      const admin = openFor(`${url}?options=-c%20search_path%3Dpublic`);
      await admin.query(`${PLANT}; create table seats (id int primary key); create table notes (id int);
      alter database ${name} set search_path = public, planted, pg_catalog`);
      // Holdfast retries or ignores some errors, so only the server's log shows every call.
      const listCalls = async (): Promise<string[]> => {
        const { rows } = await admin.query('select pg_read_file(pg_current_logfile()) as log');
        return rows[0].log
          .split('\n')
          .filter(
            (line: string) =>
              line.includes(`[${name}]`) && /planted\.|cannot accept type/.test(line),
          );
      };
      return { url, admin, pool: openFor(url), listCalls };
    }

    function holdfast(...args: string[]) {
      const { status, stdout, stderr } = spawnSync(process.execPath, [MAIN, ...args], {
        encoding: 'utf8',
        timeout: 60_000,
      });
      return { status, stdout, output: stdout + stderr };
    }

    test('control: are called by unprotected SQL', async () => {
      const { admin, pool, listCalls } = await createPlantedDatabase();
      await expect(pool.query(`select lower('A')`)).rejects.toThrow('called planted.lower');
      await expect(pool.query('select 1 + 1')).rejects.toThrow('called planted.int4pl');
      await expect(pool.query(`select concat('a', 1)`)).rejects.toThrow('cannot accept type');
      await expect
        .poll(async () => (await listCalls()).filter((line) => line.includes('ERROR')))
        .toHaveLength(3);
      await pool.query(`create view sums as select id + 1 from seats;
      create function shout(word text) returns text language sql as 'select upper(word)';
      create function whisper(word text) returns text language plpgsql as 'begin return lower(word); end'`);
      expect(await findExposed(admin, pool)).toEqual([
        'public.whisper',
        'function copies."public.shout"(text)',
        'rule _RETURN on view sums',
      ]);
    });

    test("can't be reached from anything that Holdfast installs", async () => {
      const { url, admin, pool } = await createPlantedDatabase();
      await pool.query(holdfast('sql').stdout);
      await protectTable(pool, 'seats', { lock: 'seats/{id}' });
      await protectTable(pool, 'notes', { lock: 'notes' });
      await withConnection({ url, hasSessionProxy: false }, ({ client }) =>
        takeOver(client, { token: 1, sessionId: 'a', backendId: 'locks' }),
      );
      // PostgreSQL doesn't let a procedure that commits set its own search path. The next test runs these two.
      expect(await findExposed(admin, pool)).toEqual(['holdfast.serve', 'holdfast.serve_plain']);
    });

    test('are never called by locks, guards, jobs, or the console', async () => {
      const { url, admin, pool, listCalls } = await createPlantedDatabase();
      await using locks = await connect(url, { log: () => {} });
      const holdfast = await createHoldfast(pool, {
        locks,
        follow: followQueries(),
        idleTimeout: '2s',
      });
      onTestFinished(() => holdfast.close());
      await protectTable(pool, 'seats', { lock: 'seats/{id}' });
      await protectTable(pool, 'notes', { lock: 'notes' });

      // A handoff exercises the fast path, notifications, and the general path.
      const first = await locks.acquire('seats/1');
      await holdfast.withFence(first, (tx) => tx.query('insert into seats values (1)'));
      const waiting = locks.acquire('seats/1');
      await expect
        .poll(async () => (await pool.query('table holdfast.waiters')).rowCount, {
          timeout: 30_000,
        })
        .toBe(1);
      await first.release();
      const second = await waiting;
      await holdfast.fence(second);
      await expect(holdfast.fence({ lock: 'seats/1', token: first.token })).rejects.toMatchObject({
        code: 'stale-token',
      });
      await locks.counter('sold').add();
      await pool.query('table holdfast.holders; table holdfast.lock_schedules');

      await holdfast.withLock('seats/2', async (tx) => {
        await tx.query('insert into seats values (2)');
        await holdfast.withLock('notes', (joined) => joined.query('insert into notes values (1)'), {
          tx,
        });
      });
      await expect(pool.query('delete from seats')).rejects.toMatchObject({ code: 'HF002' });
      await holdfast.follow('notes', async () => {
        await pool.query('table notes');
        await pool.query('begin; insert into notes values (2); commit');
      });
      // A slow statement makes the guard check its connection, and then cancel it.
      const slow = holdfast.withLock('slow', (tx) => tx.query('select pg_catalog.pg_sleep(60)'), {
        holdTimeout: '5s',
      });
      await expect(slow).rejects.toMatchObject({ code: 'deadline-exceeded' });
      await unprotectTable(pool, 'notes');

      expect(
        await holdfast.withIdempotencyKey('refund', (tx) =>
          tx.query('select').then(() => 'refunded'),
        ),
      ).toBe('refunded');
      expect(await holdfast.effect('email', () => 'sent')).toBe('sent');
      const imports = holdfast.defineJob(
        'import',
        async (_, job) => {
          await job.saveCheckpoint(1, (tx) => tx.query('insert into notes values (3)'));
          return 'imported';
        },
        { initialCheckpoint: 0 },
      );
      expect(await imports.enqueueAndWait(undefined, { id: 'january' })).toBe('imported');

      const page = holdfast.console({
        path: '/ops',
        authorize: () => true,
        allowActions: true,
      });
      for (const read of [
        'overview&queues',
        'queue&name=seats/1',
        'schedules',
        'jobs',
        'effects',
        'job-data&name=import&id=january',
        'effect-data&id=email',
      ]) {
        const request = new Request(`http://app/ops?api=${read}`, {
          headers: { [CONSOLE_HEADER]: '1' },
        });
        expect((await page(request)).status, read).toBe(200);
      }
      expect((await admin.query('table notes')).rowCount).toBe(3);
      expect(await listCalls()).toEqual([]);
    });

    test('are never called by the CLI', async () => {
      const { url, pool, listCalls } = await createPlantedDatabase();
      const { stdout: migration } = holdfast('sql', '--app', 'postgres');
      await pool.query(migration);
      await pool.query(migration);
      for (const command of ['doctor', 'ls', 'jobs', 'effects', 'cron ls', 'lock who seats']) {
        const { status, output } = holdfast(...command.split(' '), '--url', url);
        expect(output, command).not.toMatch(/planted|cannot accept type/);
        expect(status, `${command}: ${output}`).toBeLessThan(2);
      }
      expect(await listCalls()).toEqual([]);
    });

    test('are never called by the migration guard', async () => {
      const { url, listCalls } = await createPlantedDatabase();
      const database = { url, hasSessionProxy: true };
      const migrator = { token: 1, sessionId: 'a', backendId: 'locks' };
      await checkDatabase(database);
      await withConnection(database, ({ client }) => takeOver(client, migrator));
      using proxy = new MigrationProxy(database, migrator);
      const port = await proxy.listen();
      // The proxy has to apply this setting to its own connection.
      const tool = new pg.Client(
        `postgres://postgres:${proxy.password}@127.0.0.1:${port}${new URL(url).pathname}?application_name=tool`,
      );
      onTestFinished(() => tool.end());
      await tool.on('error', () => {}).connect();
      // The successor terminates the first migrator's connection, and looks for invalid indexes.
      const successor = { token: 2, sessionId: 'b', backendId: 'locks' };
      expect(await withConnection(database, ({ client }) => takeOver(client, successor))).toBe(
        true,
      );
      expect(await listCalls()).toEqual([]);
    });

    test("an unprivileged role can't hijack Holdfast's queries by overloading built-in functions", async () => {
      const { url } = await createDatabase();
      const pool = openFor(url);
      // Databases that were created before PostgreSQL 15 have this grant by default.
      await pool.query('create role app login; grant create on schema public to public');
      await openFor(asRole(url, 'app')).query(`
      create function array_to_string(text[], text) returns text language plpgsql as 'begin raise ''hijacked''; end';
      create function times(numeric, integer) returns numeric language plpgsql as 'begin raise ''hijacked''; end';
      create operator * (leftarg = numeric, rightarg = integer, function = times)`);
      for (const control of [`select array_to_string(array['a'], ',')`, 'select 1.5 * 2'])
        await expect(pool.query(control)).rejects.toThrow('hijacked');
      const db = await createHoldfast(pool);
      onTestFinished(() => db.close());
      await db.withLock('a', (tx) => tx.query('select'));
      expect(
        await db.withIdempotencyKey('refund', (tx) => tx.query('select').then(() => 'refunded')),
      ).toBe('refunded');
      expect(holdfast('doctor', '--url', url)).toMatchObject({
        status: 0,
        output: expect.not.stringContaining('hijacked'),
      });
    });
  },
);

/**
 * Lists the objects that could call something planted. A routine is safe if it sets its own search path. Small SQL
 * functions don't, so that PostgreSQL can inline them. For those, we create a copy whose names are resolved right away, and
 * look at what the copy depends on.
 */
async function findExposed(admin: pg.Pool, victim: pg.Pool): Promise<string[]> {
  const { rows: routines } = await admin.query(UNPINNED_ROUTINES);
  await admin.query('create schema copies');
  for (const routine of routines.filter(({ language }) => language === 'sql')) {
    await victim.query(`create function copies."${routine.name}"(${routine.arguments}) returns ${routine.result}
      begin atomic ${routine.body}; end`);
  }
  const { rows: bound } = await admin.query(BOUND_TO_PLANTED);
  return [...routines.filter(({ language }) => language !== 'sql'), ...bound].map(
    ({ name }) => name,
  );
}
