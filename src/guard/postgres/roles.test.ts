/** What other roles of the database can do to a protected table and its holders. */
import { execFileSync } from 'node:child_process';
import pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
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
  let stranger: pg.Client;

  beforeAll(async () => {
    server = await startPostgres();
    pool = new pg.Pool({ connectionString: server.url, max: 2 });
    await PostgresGuard.install(pool);
    await pool.query('create role stranger login');
    stranger = new pg.Client(server.url.replace('postgres@', 'stranger@'));
    await stranger.connect();
  });

  afterAll(async () => {
    await stranger?.end();
    await pool?.end();
    await server?.stop();
  });

  beforeEach(async () => {
    await pool.query(`drop table if exists seat, guest;
      drop schema if exists own cascade; create schema own authorization stranger;
      create table seat (id int primary key); create table guest (id int)`);
  });

  /** Each row of this table is deleted with its seat, and then its trigger creates another seat. */
  const HOOK = `
    create table own.hook (id int references seat on delete cascade);
    create function own.write() returns trigger language plpgsql as $$ begin
      insert into public.seat values (99); return null; end $$;
    create trigger write after delete on own.hook for each row execute function own.write()`;

  it('a role that can only connect cannot keep a guard from opening', async () => {
    await protectTable(pool, 'seat', 'seats');
    await pool.query('grant trigger on guest to stranger');
    await stranger.query('create temporary table imitation (id int)');
    await stranger.query('grant all on imitation to public');
    for (const table of ['imitation', 'guest']) {
      for (const name of ['holdfast_guard', 'holdfast_guard_statement']) {
        await stranger.query(`create trigger ${name} before truncate on ${table}
          for each statement execute function holdfast_guard.protect_statement('x')`);
      }
    }
    await stranger.query(`comment on trigger holdfast_guard on imitation is 'x'`);
    await PostgresGuard.open(pool);
    await stranger.query('drop table imitation');
  });

  it('a role cannot keep a guard from opening by putting objects into its schema', async () => {
    await pool.query('grant create on database postgres to stranger');
    await stranger.query(`create extension citext schema holdfast_guard;
      alter default privileges in schema holdfast_guard grant select on tables to public`);
    try {
      await PostgresGuard.install(pool);
      await PostgresGuard.open(pool);
    } finally {
      await pool.query('drop owned by stranger; revoke create on database postgres from stranger');
    }
  });

  it('default privileges must not give another role triggers on later partitions', async () => {
    await pool.query(`drop table seat; create table seat (id int) partition by list (id);
      create role partner`);
    await PostgresGuard.install(pool, { roles: ['partner'] });
    await protectTable(pool, 'seat', 'seats');
    await pool.query(
      'alter default privileges in schema public grant all on tables to stranger, partner',
    );
    try {
      const advice =
        'alter default privileges for role postgres in schema public revoke trigger, references, truncate on tables from stranger';
      await expect(PostgresGuard.open(pool)).rejects.toThrow(advice);
      await expect(protectTable(pool, 'seat', 'seats')).rejects.toThrow(advice);
      await pool.query(`${advice}; create table seat_1 partition of seat for values in (1)`);
      await PostgresGuard.open(pool);
    } finally {
      await pool.query(
        'alter default privileges in schema public revoke all on tables from stranger, partner',
      );
    }
  });

  it('a role that can only connect cannot keep a service from starting', async () => {
    await pool.query('create role service; create role newcomer');
    await PostgresGuard.install(pool, { roles: ['service'] });
    // Preparing the statement locks the table, but rights are checked only when it is executed.
    await stranger.query('begin; prepare p as delete from holdfast_guard.version');
    try {
      await PostgresGuard.install(pool, { roles: ['service'] });
      await expect(PostgresGuard.install(pool, { roles: ['newcomer'] })).rejects.toMatchObject({
        code: 'deadline-exceeded',
      });
    } finally {
      await stranger.query('rollback');
    }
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
      await guard.transaction(planted, { lock: 'seats/1', token: 1n }, async (tx) => {
        await tx.query('insert into seat values (1)');
      });
      expect(await guard.mark(planted, 'seats/1')).toBe(1n);
    } finally {
      await planted.end();
    }
  });

  it('only the role with exactly the given name may show grants', async () => {
    await pool.query('create role "Sales"; create role sales; create role "a@b.c"');
    await PostgresGuard.install(pool, { roles: ['Sales', 'a@b.c'] });
    const { rows } = await pool.query(`select rolname as name from pg_roles
      where rolname ~* 'sales|@' and holdfast_guard.is_trusted(oid) order by 1`);
    expect(rows).toEqual([{ name: 'Sales' }, { name: 'a@b.c' }]);
    const missing = PostgresGuard.install(pool, { roles: ['public'] });
    await expect(missing).rejects.toMatchObject({ code: 'invalid-argument' });
  });

  it('a role cannot write in the transaction of a holder by means of a foreign key', async () => {
    for (const right of ['all', 'references', 'references (id)']) {
      await pool.query(`grant ${right} on seat to stranger`);
      await protectTable(pool, 'seat', 'seats');
      await expect(stranger.query(HOOK), right).rejects.toThrow('permission denied for table seat');
      await pool.query(`grant ${right} on seat to stranger`);
      await expect(PostgresGuard.open(pool)).rejects.toMatchObject({
        code: 'resource-unsuitable',
        message: expect.stringContaining('role stranger may create triggers on the protected'),
      });
    }
  });

  it('a role cannot do so through the parent of a protected partition', async () => {
    await pool.query(`drop table seat;
      create table seat (id int primary key) partition by list (id);
      create table seat_1 partition of seat for values in (1);
      grant all on seat to stranger`);
    await protectTable(pool, 'seat_1', 'seats');
    await expect(stranger.query(HOOK)).rejects.toThrow('permission denied for table seat');
  });

  it('a table with triggers or foreign keys of another role is refused, unless that role is trusted', async () => {
    const refused = { code: 'resource-unsuitable' };
    await pool.query('grant references, trigger on seat to stranger');
    await stranger.query(HOOK);
    const protect = (): Promise<void> => protectTable(pool, 'seat', 'seats');
    await expect(protect()).rejects.toMatchObject({
      ...refused,
      message: expect.stringMatching(
        /role stranger .* owns the table own.hook, which has a foreign/,
      ),
    });
    await pool.query('alter table own.hook owner to postgres');
    await protect();
    const guard = await PostgresGuard.open(pool);
    // What an untrusted role could do.
    await guard.transaction(pool, { lock: 'seats', token: 5n }, async (tx) => {
      await tx.query('insert into seat values (1); insert into own.hook values (1)');
      await tx.query('delete from seat');
    });
    expect((await pool.query('select id from seat')).rows).toEqual([{ id: 99 }]);
    await pool.query('alter table own.hook owner to stranger');
    await expect(PostgresGuard.open(pool)).rejects.toMatchObject(refused);
    await stranger.query('drop table own.hook');
    await PostgresGuard.open(pool);

    await pool.query(`create trigger write after delete on seat execute function own.write()`);
    await expect(protect()).rejects.toThrow('owns the function own.write() of the trigger write');
    await expect(PostgresGuard.open(pool)).rejects.toMatchObject(refused);
    await pool.query('create role writer; grant writer to stranger');
    await PostgresGuard.install(pool, { roles: ['writer'] });
    await protect();
    await PostgresGuard.open(pool);
    await pool.query('drop owned by writer; drop role writer');
  });

  it('a trigger with a condition is refused while another role may have created it', async () => {
    await pool.query('grant all on seat to stranger');
    await stranger.query(`create trigger t before update on seat for each row
      when (query_to_xml('select 1', true, true, '') is null)
      execute function suppress_redundant_updates_trigger()`);
    const protect = () => protectTable(pool, 'seat', 'seats');
    await expect(protect()).rejects.toThrow('stranger may have created the trigger t');
    await pool.query('drop trigger t on seat');
    await protect();
  });

  it('triggers that only look like those of the guard are replaced', async () => {
    const asStranger = async (sql: string): Promise<void> => {
      await pool.query('grant all on seat to stranger');
      await stranger.query(sql);
      await pool.query('revoke trigger, references on seat from stranger');
    };
    const statementTrigger = (events: string, call: string): string =>
      `create or replace trigger holdfast_guard_statement before ${events} on seat execute function ${call}`;
    await pool.query('insert into seat values (1)');
    await asStranger(`create constraint trigger holdfast_guard after insert on seat for each row
      execute function holdfast_guard.protect_row('', 'seats/', 'id', '', 'integer');
      ${statementTrigger('truncate', `holdfast_guard.protect_statement('')`)}`);
    await protectTable(pool, 'seat', 'seats/{id}');
    await expect(stranger.query('delete from seat')).rejects.toMatchObject({ code: 'HF002' });

    for (const imitation of [
      statementTrigger('truncate', 'suppress_redundant_updates_trigger()'),
      statementTrigger('insert', `holdfast_guard.protect_statement('')`),
      statementTrigger('truncate', `holdfast_guard.protect_statement('other')`),
    ]) {
      await asStranger(imitation);
      await expect(PostgresGuard.open(pool), imitation).rejects.toThrow('was replaced');
      await protectTable(pool, 'seat', 'seats/{id}');
      await PostgresGuard.open(pool);
      await expect(stranger.query('truncate seat')).rejects.toThrow('cannot be truncated');
    }

    await pool.query('alter table seat disable trigger all');
    await expect(PostgresGuard.open(pool)).rejects.toThrow('disabled');
    await protectTable(pool, 'seat', 'seats/{id}');
    await PostgresGuard.open(pool);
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
    const grant = { lock: 'restored', token: 1n };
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
      const { rows } = await owner.query(`select holdfast_guard.is_trusted('holder'::regrole)`);
      expect(rows).toEqual([{ is_trusted: true }]);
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
      await owner.query('grant create on schema holdfast_guard to stranger');
      await other.query(overload);
      const advice = 'tables_of(oid) belongs to another role';
      await expect(PostgresGuard.open(owner)).rejects.toThrow(advice);
      await expect(PostgresGuard.install(owner)).rejects.toThrow(advice);
    } finally {
      await Promise.all([owner.end(), other.end()]);
    }
  });

  it('a trigger of another role cannot discard rows with a function of the guard', async () => {
    await pool.query('grant all on seat to stranger');
    await stranger.query(`create trigger audit before insert on seat for each row
      execute function holdfast_guard.protect_statement('seats')`);
    const protect = () => protectTable(pool, 'seat', 'seats');
    await expect(protect()).rejects.toThrow('stranger may have created the trigger audit');
    await pool.query('revoke all on seat from stranger');
    await protect();
    const guard = await PostgresGuard.open(pool);
    const writing = guard.transaction(pool, { lock: 'seats', token: 5n }, (tx) =>
      tx.query('insert into seat values (1)'),
    );
    await expect(writing).rejects.toThrow('the trigger audit on public.seat misuses');
  });

  it('a table that runs other code of another role is refused', async () => {
    await stranger.query(`grant usage on schema own to public;
      create function own.f(int) returns int language sql immutable as 'select $1';
      create operator own.+ (rightarg = int, function = own.f);
      create table own.customer (id int primary key); create view own.member as select 1 as id;
      create domain own.number as int; create type own.kind as enum ('a')`);
    const uses = {
      'alter table seat add constraint c check (own.f(id) > 0)':
        'function own.f(integer) of the constraint c',
      'alter table seat add check (operator(own.+) id > 0)':
        'function own.f(integer) of the operator own.+',
      'alter table seat alter id set default own.f(1)':
        'function own.f(integer) of the default value',
      'alter table seat add g int generated always as (own.f(id)) stored':
        'function own.f(integer) of the default',
      'create index i on seat (own.f(id))': 'function own.f(integer) of the index',
      'create policy p on seat using (own.f(id) > 0)': 'function own.f(integer) of the policy p',
      'create rule r as on insert to seat do also select own.f(1)':
        'function own.f(integer) of the rule r',
      'create domain n as int check (own.f(value) > 0); alter table seat add n n':
        'function own.f(integer) of the constraint n_check',
      'alter table seat add n own.number[]': 'type own.number of the type own.number[]',
      'alter table seat add c int references own.customer': 'table own.customer of the constraint',
      'create policy p on seat using (exists (select from own.member))':
        'view own.member of the policy p',
      'create view v as select from own.member; create policy p on seat using (exists (select from v))':
        'view own.member of the rule _RETURN on view public.v',
      'create type address as (zip own.number); alter table seat add a address':
        'type own.number of the composite type',
      'alter table seat add k own.kind': 'type own.kind of the table',
    };
    await pool.query('alter operator own.+ (none, int) owner to postgres');
    await protectTable(pool, 'seat', 'seats');
    const client = new pg.Client(server.url);
    await client.connect();
    try {
      for (const [use, code] of Object.entries(uses)) {
        const refused = {
          code: 'resource-unsuitable',
          message: expect.stringContaining(`it owns the ${code}`),
        };
        await client.query(`begin; ${use}`);
        await expect(PostgresGuard.open(client), use).rejects.toMatchObject(refused);
        await expect(protectTable(client, 'seat', 'seats'), use).rejects.toMatchObject(refused);
        await client.query('rollback');
      }
    } finally {
      await client.end();
    }
    // Objects that other roles build on a table, such as views, are not part of it.
    await pool.query('grant select on seat to stranger');
    await stranger.query('create view own.seats as select own.f(id) from seat');
    await PostgresGuard.open(pool);
  });
});
