/** The rights of roles on the objects of the guard. */
import { execFileSync } from 'node:child_process';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { locate } from '../../../scripts/packages.mjs';
import { installed } from '../../../test/servers/daemon.ts';
import {
  PLANT_OPERATORS,
  type Postgres,
  postgresCommands,
  startPostgres,
} from '../../../test/servers/postgres.ts';
import { PostgresGuard, protectTable } from './guard.ts';

const lacking = !installed(...postgresCommands);

describe.skipIf(lacking)('roles and the PostgreSQL guard (Debian postgresql-15)', () => {
  let server: Postgres;
  let pool: pg.Pool;

  beforeAll(async () => {
    server = await startPostgres();
    pool = new pg.Pool({ connectionString: server.url, max: 2 });
    await PostgresGuard.install(pool);
    await pool.query('create role stranger login');
  });

  afterAll(async () => {
    await pool?.end();
    await server?.stop();
  });

  it('a role cannot run code with the rights of the guard by means of an operator', async () => {
    await pool.query('create database planted');
    const connectionString = server.url.replace(/postgres$/, 'planted');
    // One connection, so that all statements are in one session.
    const planted = new pg.Pool({ connectionString, max: 1 });
    try {
      await planted.query(PLANT_OPERATORS);
      await planted.query('begin');
      await PostgresGuard.install(planted, { roles: ['stranger'] });
      // The transaction of the caller keeps its search path.
      await planted.query('create table seat (id int primary key); commit');
      const guard = await PostgresGuard.open(planted);
      await protectTable(planted, 'public.seat', 'seats/{id}');
      await guard.transaction(planted, { lock: 'seats/1', token: 1 }, async (tx) => {
        await tx.query('insert into seat values (1)');
      });
      expect(await guard.mark(planted, 'seats/1')).toBe(1);
    } finally {
      await planted.end();
    }
  });

  it('only the role with exactly the given name may show grants', async () => {
    await pool.query('create role "Sales"; create role sales; create role "a@b.c"');
    await PostgresGuard.install(pool, { roles: ['Sales', 'a@b.c'] });
    const { rows } = await pool.query(`select rolname as name from pg_roles
      where rolname ~* 'sales|@' and has_function_privilege(oid, 'holdfast_guard.admit'::regproc, 'execute') order by 1`);
    expect(rows).toEqual([{ name: 'Sales' }, { name: 'a@b.c' }]);
    const missing = PostgresGuard.install(pool, { roles: ['public'] });
    await expect(missing).rejects.toMatchObject({ code: 'invalid-argument' });
  });

  it('open fails while the trigger of a partition is disabled', async () => {
    await pool.query(`create table parted (id int) partition by list (id);
      create table part partition of parted default`);
    onTestFinished(async () => void (await pool.query('drop table parted')));
    await protectTable(pool, 'parted', 'parted/{id}');
    await pool.query('alter table part disable trigger holdfast_guard');
    await expect(PostgresGuard.open(pool)).rejects.toThrow('disabled');
    await protectTable(pool, 'parted', 'parted/{id}');
    await PostgresGuard.open(pool);
  });

  it('install repairs the rights after a restore without privileges', async () => {
    await pool.query('create database restored');
    const url = server.url.replace(/postgres$/, 'restored');
    const dump = ['--no-acl', '--no-owner', '--schema=holdfast_guard', server.url];
    execFileSync(locate('psql')!, [url], { input: execFileSync(locate('pg_dump')!, dump) });
    const owner = new pg.Pool({ connectionString: url });
    const other = new pg.Pool({ connectionString: url.replace('postgres@', 'stranger@') });
    const grant = { lock: 'restored', token: 1 };
    try {
      await expect(PostgresGuard.open(owner)).rejects.toThrow('have changed, as in a restore');
      await PostgresGuard.install(owner);
      const guard = await PostgresGuard.open(other);
      const write = () => guard.transaction(other, grant, async () => {});
      await expect(write()).rejects.toMatchObject({ code: 'permission-denied' });
      await PostgresGuard.install(owner, { roles: ['stranger'] });
      await write();
    } finally {
      await Promise.all([owner.end(), other.end()]);
    }
  });

  it('default privileges give no rights on the objects of the guard, also after a restore', async () => {
    await pool.query('create database generous');
    await pool.query('create role holder');
    const url = server.url.replace(/postgres$/, 'generous');
    const owner = new pg.Pool({ connectionString: url });
    const other = new pg.Pool({ connectionString: url.replace('postgres@', 'stranger@') });
    const overload = `create function holdfast_guard.tables_of(oid) returns int language sql as 'select 1'`;
    const expectNoRights = async (): Promise<void> => {
      await PostgresGuard.open(owner);
      const admit = `select holdfast_guard.admit('a', 1)`;
      for (const sql of [overload, admit, 'update holdfast_guard.mark set mark = 0']) {
        await expect(other.query(sql), sql).rejects.toMatchObject({ code: '42501' });
      }
      const { rows } = await owner.query(
        `select has_function_privilege('holder', 'holdfast_guard.admit'::regproc, 'execute') as may`,
      );
      expect(rows).toEqual([{ may: true }]);
    };
    try {
      for (const kind of ['schemas', 'tables', 'functions']) {
        await owner.query(`alter default privileges grant all on ${kind} to stranger`);
      }
      await PostgresGuard.install(owner, { roles: ['holder'] });
      await expectNoRights();
      const dump = execFileSync(locate('pg_dump')!, ['--clean', '--schema=holdfast_guard', url]);
      const changes = [
        () => execFileSync(locate('psql')!, [url], { input: dump }),
        () => owner.query('grant update (mark) on holdfast_guard.mark to stranger'),
        () => owner.query('revoke usage on schema holdfast_guard from public'),
      ];
      for (const change of changes) {
        await change();
        await expect(PostgresGuard.open(owner)).rejects.toThrow('have changed, as in a restore');
        await PostgresGuard.install(owner);
        await expectNoRights();
      }
    } finally {
      await Promise.all([owner.end(), other.end()]);
    }
  });
});
