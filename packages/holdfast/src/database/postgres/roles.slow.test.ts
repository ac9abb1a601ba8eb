/** Tests each role's privileges on the guard's objects. */

import { execFileSync } from 'node:child_process';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { installSql } from '#support/guard-schema.ts';
import { ORMS } from '#support/orms/clients.ts';
import { asRole, openPool, prepareShop } from '#support/orms/database.ts';
import { installed } from '#support/servers/daemon.ts';
import {
  PLANT_OPERATORS,
  type Postgres,
  postgresCommands,
  startPostgres,
} from '#support/servers/postgres.ts';
import { locate } from '../../../../../scripts/packages.mjs';
import { connect } from '../../client/client.ts';
import { createHoldfast, protectTable } from './index.ts';

const lacking = !installed(...postgresCommands);

describe.skipIf(lacking)('roles and the PostgreSQL guard', () => {
  let server: Postgres;
  let pool: pg.Pool;
  let migrator: pg.Pool;
  let app: pg.Pool;

  beforeAll(async () => {
    server = await startPostgres();
    pool = new pg.Pool({ connectionString: server.url, max: 2 });
    migrator = await prepareShop(server);
    app = openPool(asRole(server.url, 'app'), { max: 1 });
    await pool.query('create role stranger login');
  });

  afterAll(async () => {
    await Promise.all([pool?.end(), migrator?.end(), app?.end()]);
    await server?.stop();
  });

  describe('a role without privileges is told to run `holdfast sql`', () => {
    const refused = { code: 'permission-denied', message: expect.stringContaining('holdfast sql') };
    const migration = installSql({ owner: 'migrator', apps: ['app'] });
    let url: string;
    let admin: pg.Pool;
    let application: pg.Pool;

    beforeAll(async () => {
      await pool.query('create database prepared');
      url = server.url.replace(/postgres$/, 'prepared');
      [admin, application] = [openPool(url), openPool(asRole(url, 'app'))];
      await admin.query(migration);
      return async () => void (await Promise.all([admin.end(), application.end()]));
    });

    it("if the guard isn't installed", async () => {
      await pool.query('create database empty');
      const empty = openPool(asRole(server.url.replace(/postgres$/, 'empty'), 'app'));
      onTestFinished(() => empty.end());
      await expect(createHoldfast(empty)).rejects.toMatchObject(refused);
    });

    it.for(Object.keys(ORMS))('if the owner has installed the guard through %s', async (name) => {
      await admin.query(
        'drop schema holdfast_guard cascade; create schema holdfast_guard authorization migrator',
      );
      const { client, raw, close } = await ORMS[name]!(asRole(url, 'migrator'), 1);
      onTestFinished(async () => void (await close()));
      await createHoldfast(client);
      await expect(createHoldfast(application)).rejects.toMatchObject(refused);
      await raw(client, migration);
      await createHoldfast(application);
    });
  });

  it('`holdfast sql` lets the application take locks, whether or not the owner has connected before', async () => {
    const print = () =>
      String(execFileSync(process.execPath, [MAIN, 'sql', '--owner', 'migrator', '--app', 'app']));
    const migration = print();
    expect(print()).toBe(migration);
    const identities = new Set<string>();
    for (const name of ['fresh', 'also_fresh', 'connected']) {
      await pool.query(`create database ${name} owner migrator`);
      const url = server.url.replace(/postgres$/, name);
      await using _owner =
        name === 'connected' ? await connect(asRole(url, 'migrator')) : undefined;
      // Knex treats a question mark as a parameter.
      const { client, raw, close } = await ORMS.Knex!(asRole(url, 'migrator'), 1);
      const application = openPool(asRole(url, 'app'));
      onTestFinished(async () => void (await Promise.all([close(), application.end()])));
      await raw(client, migration);
      await raw(client, migration);
      await using locks = await connect(asRole(url, 'app'));
      const holdfast = await createHoldfast(application, { locks });
      const { rows } = await holdfast.withLock('a', (tx) =>
        tx.query('select backend_id from holdfast.meta'),
      );
      identities.add(rows[0].backend_id);
    }
    expect(identities.size).toBe(3);
  }, 60_000);

  it('a protected table logs unfenced writes in report mode, and rejects them in enforce mode', async () => {
    const protection = {
      lock: 'sales/{id}',
      on: ['update', 'delete'],
      bypassRoles: ['migrator'],
    } as const;
    const change = `update sales set customer = 'bob'`;
    await migrator.query(`create table seats as select '1' as id; alter table seats add primary key (id);
      alter table sales add foreign key (seat) references seats on delete cascade; grant delete on seats to app`);
    await protectTable(migrator, 'sales', { ...protection, mode: 'report' });
    await app.query(`insert into sales (seat) values ('1')`);
    const warning = expect.stringMatching(
      /^WARNING: +Holdfast would reject this write in enforce mode: .* 'sales\/1'/,
    );
    expect(await server.psql(`set role app; ${change}`)).toMatchObject({
      code: 0,
      stderr: warning,
    });

    await protectTable(migrator, 'sales', protection);
    for (const text of [change, 'delete from sales', 'delete from seats']) {
      await expect(app.query(text), text).rejects.toMatchObject({ code: 'HF002' });
    }
    const holdfast = await createHoldfast(app, { lock: 'sales/1' });
    await holdfast.withFence({ lock: 'sales/1', token: 5 }, (tx) => tx.query(change));
    await app.query(`insert into sales (seat) values ('1')`);
    await migrator.query(`${change}; truncate sales`);
    const weaker = protectTable(app, 'sales', { ...protection, bypassRoles: ['app'] });
    await expect(weaker).rejects.toMatchObject({ code: 'permission-denied' });
    await protectTable(migrator, 'sales', { ...protection, on: ['insert'] });
    await expect(app.query('insert into sales default values')).rejects.toThrow('is protected');
    for (const wrong of [
      { on: [] },
      { on: ['select'] },
      { mode: 'warn' },
      { bypassRoles: ['x'] },
    ]) {
      const protecting = protectTable(migrator, 'sales', { ...protection, ...wrong } as never);
      await expect(protecting).rejects.toMatchObject({ code: 'invalid-argument' });
    }
  });

  it("a role can't use a custom operator to run code with the guard's privileges", async () => {
    await pool.query('create database planted');
    const connectionString = server.url.replace(/postgres$/, 'planted');
    // One connection, so that all statements are in one session.
    const planted = new pg.Pool({ connectionString, max: 1 });
    try {
      await planted.query(PLANT_OPERATORS);
      await planted.query('begin');
      await planted.query(installSql({ apps: ['stranger'] }));
      // The caller's transaction keeps its search path.
      await planted.query('create table seat (id int primary key); commit');
      const guard = await createHoldfast(planted);
      await protectTable(planted, 'public.seat', { lock: 'seats/{id}' });
      await guard.withFence({ lock: 'seats/1', token: 1, ensureHeld() {} }, async (tx) => {
        await tx.query('insert into seat values (1)');
      });
      expect((await planted.query('select from seat')).rowCount).toBe(1);
    } finally {
      await planted.end();
    }
  });

  it('only the role with exactly the given name is allowed to call `fence`', async () => {
    await pool.query('create role "Sales"; create role sales; create role "a@b.c"');
    await pool.query(installSql({ apps: ['Sales', 'a@b.c'] }));
    const { rows } = await pool.query(`select rolname as name from pg_roles
      where rolname ~* 'sales|@' and has_function_privilege(oid, 'holdfast_guard.fence'::regproc, 'execute') order by 1`);
    expect(rows).toEqual([{ name: 'Sales' }, { name: 'a@b.c' }]);
    const missing = pool.query(installSql({ apps: ['public'] }));
    await expect(missing).rejects.toThrow('does not exist');
  });

  it('open fails while the trigger of a partition is disabled', async () => {
    await pool.query(`create table parted (id int) partition by list (id);
      create table part partition of parted default`);
    onTestFinished(async () => void (await pool.query('drop table parted')));
    await protectTable(pool, 'parted', { lock: 'parted/{id}' });
    await pool.query('alter table part disable trigger holdfast_guard');
    await expect(createHoldfast(pool)).rejects.toThrow('disabled');
    await protectTable(pool, 'parted', { lock: 'parted/{id}' });
    await createHoldfast(pool);
  });

  it('installing again repairs the privileges after a restore that dropped them', async () => {
    await pool.query('create database restored');
    const url = server.url.replace(/postgres$/, 'restored');
    const dump = ['--no-acl', '--no-owner', '--schema=holdfast_guard', server.url];
    execFileSync(locate('psql')!, [url], { input: execFileSync(locate('pg_dump')!, dump) });
    const owner = new pg.Pool({ connectionString: url });
    const other = new pg.Pool({ connectionString: url.replace('postgres@', 'stranger@') });
    const grant = { lock: 'restored', token: 1 };
    try {
      await expect(createHoldfast(other)).rejects.toThrow('has the wrong privileges');
      await createHoldfast(owner);
      const write = async () => await (await createHoldfast(other)).fence(grant);
      await expect(write()).rejects.toMatchObject({ code: 'permission-denied' });
      await owner.query(installSql({ apps: ['stranger'] }));
      await write();
    } finally {
      await Promise.all([owner.end(), other.end()]);
    }
  });

  it("default privileges don't grant access to the guard's objects, even after a restore", async () => {
    await pool.query('create database generous');
    await pool.query('create role holder');
    const url = server.url.replace(/postgres$/, 'generous');
    const owner = new pg.Pool({ connectionString: url });
    const other = new pg.Pool({ connectionString: url.replace('postgres@', 'stranger@') });
    const overload = `create function holdfast_guard.tables_of(oid) returns int language sql as 'select 1'`;
    const expectNoRights = async (): Promise<void> => {
      await createHoldfast(owner);
      const admit = `select holdfast_guard.fence('a', 1)`;
      for (const sql of [overload, admit, 'update holdfast_guard.mark set mark = 0']) {
        await expect(other.query(sql), sql).rejects.toMatchObject({ code: '42501' });
      }
      const { rows } = await owner.query(
        `select has_function_privilege('holder', 'holdfast_guard.fence'::regproc, 'execute') as may`,
      );
      expect(rows).toEqual([{ may: true }]);
    };
    try {
      for (const kind of ['schemas', 'tables', 'functions']) {
        await owner.query(`alter default privileges grant all on ${kind} to stranger`);
      }
      await owner.query(installSql({ apps: ['holder'] }));
      await expectNoRights();
      const dump = execFileSync(locate('pg_dump')!, ['--clean', '--schema=holdfast_guard', url]);
      const changes = [
        () => execFileSync(locate('psql')!, [url], { input: dump }),
        () => owner.query('grant update (mark) on holdfast_guard.mark to stranger'),
        () => owner.query('revoke usage on schema holdfast_guard from public'),
      ];
      for (const change of changes) {
        await change();
        await expect(createHoldfast(other)).rejects.toThrow('holdfast sql');
        await owner.query(installSql());
        await expectNoRights();
      }
    } finally {
      await Promise.all([owner.end(), other.end()]);
    }
  });
});
