/** Tests schema upgrades, with a small test schema and with the three real ones. */
import { execFileSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import pg from 'pg';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { COMPATIBLE } from '#support/later-release.ts';
import {
  hasPostgres,
  openSession,
  ROUTES,
  startClient,
  usePostgres,
} from '#support/postgres-backend.ts';
import { eventually, within } from '#support/waiting.ts';
import { locate } from '../../../../scripts/packages.mjs';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';
import { open } from '../backend/postgres/open.ts';
import { backendSchema, grantsSql } from '../backend/postgres/schema.ts';
import { SOURCES as BACKEND_SOURCES } from '../backend/postgres/sql/gen/sources.ts';
import { systemClock } from '../base/node/system.ts';
import { createHoldfast } from '../database/postgres/index.ts';
import { GUARD_SCHEMA } from '../database/postgres/sql/schema.ts';
import { withConnection } from '../guard/migration/database.ts';
import { takeOver } from '../guard/migration/mark.ts';
import { SOURCES as MIGRATION_SOURCES } from '../guard/migration/sql/gen/sources.ts';
import { type Schema, stepsSql, toSteps, versionSql, withRetriesSql } from './steps.ts';
import { compareVersion } from './upgrade.ts';

const BACKEND = backendSchema('holdfast');
const GUARD: Schema = { ...GUARD_SCHEMA };
const MIGRATION: Schema = { name: 'holdfast_migration', steps: toSteps(MIGRATION_SOURCES) };
const TOY: Schema = {
  name: 'toy',
  steps: [
    `create table toy.a (x int); create table toy.b (x int);
     create function toy.f(x int default 1) returns int language sql as 'select x';
     create procedure toy.p(inout x int) language sql as 'select x';`,
  ],
};
const TOO_NEW = {
  code: 'unsupported',
  message: expect.stringContaining('Upgrade the holdfast package'),
};

const withStep = (schema: Schema, step: string): Schema => ({
  ...schema,
  steps: [...schema.steps, step],
});
const printSql = (...args: string[]): string =>
  String(execFileSync(process.execPath, [MAIN, 'sql', ...args]));

/** Returns the output of `holdfast sql` in the future release that `useLaterRelease` emulates. */
function printLaterSql(...args: string[]): string {
  const flags = [...SOURCE_FLAGS, '--import', './test/support/later-release.ts'];
  const main = 'packages/holdfast/src/cli/main.ts';
  const env = { ...process.env, RELEASE: 'compatible' };
  return String(execFileSync(process.execPath, [...flags, main, 'sql', ...args], { env }));
}

/** Adds a step to the library's schemas until the test ends, so that `BACKEND` and `GUARD` need an upgrade. */
function useLaterRelease(): { readonly backend: Schema; readonly guard: Schema } {
  Object.assign(BACKEND_SOURCES, { '998-compatible.sql': COMPATIBLE.backend });
  Object.assign(GUARD_SCHEMA, withStep(GUARD, COMPATIBLE.guard));
  onTestFinished(() => {
    Reflect.deleteProperty(BACKEND_SOURCES, '998-compatible.sql');
    Object.assign(GUARD_SCHEMA, GUARD);
  });
  return { backend: backendSchema('holdfast'), guard: GUARD_SCHEMA };
}

test('SQL files that share a number form one migration', () => {
  const files = { '001a-x.sql': 'a;', '001b-y.sql': 'b;', '002-z.sql': 'c;' };
  expect(toSteps(files)).toEqual(['a;\nb;', 'c;']);
});

test.each(['backend/postgres', 'database/postgres', 'guard/migration'])(
  'the migrations of %s are numbered from 1, without a gap',
  (folder) => {
    const files = readdirSync(`packages/holdfast/src/${folder}/sql`).filter((name) =>
      name.endsWith('.sql'),
    );
    const numbers = [...new Set(files.sort().map((name) => /^(\d{3})[a-z]?-/.exec(name)?.[1]))];
    expect(numbers).toEqual(numbers.map((_, at) => String(at + 1).padStart(3, '0')));
  },
);

describe.skipIf(!hasPostgres)('upgrading a PostgreSQL schema', () => {
  const { servers, sql } = usePostgres();
  let databases = 0;

  async function createDatabase(route: (typeof ROUTES)[number] = 'direct') {
    const name = `db${++databases}`;
    await sql(`create database ${name}`);
    const url = servers[route].url.replace(/postgres$/, name);
    const urlOf = (role: string): string => url.replace('postgres@', `${role}@`);
    const poolOf = (role: string): pg.Pool => {
      const pool = new pg.Pool({ connectionString: urlOf(role) });
      onTestFinished(() => pool.end());
      return pool;
    };
    const pool = poolOf('postgres');
    const value = async (text: string) =>
      (await pool.query({ text, rowMode: 'array' })).rows[0]![0];
    return {
      name,
      url,
      urlOf,
      pool,
      poolOf,
      value,
      ageOf: async (schema: Schema) =>
        compareVersion(schema, await value(`select ${versionSql(schema.name)}`)),
      /** Begins a transaction that stays open. */
      async begin(statements: string): Promise<pg.Client> {
        const client = new pg.Client(url);
        onTestFinished(() => client.end());
        await client.connect();
        await client.query(`begin; ${statements}`);
        return client;
      },
      waitForLockWait: () =>
        eventually(
          () => value('select exists (select from pg_locks where not granted)'),
          'a wait for a lock',
        ),
    };
  }

  async function useLock(url: string, pool: pg.Pool): Promise<number> {
    const locks = await startClient(url);
    const holdfast = await createHoldfast(pool, { locks });
    const token = await locks.withLock('a', (grant) =>
      holdfast.withFence(grant, () => grant.token),
    );
    await locks.close();
    return token;
  }

  const migrate = (url: string, token: number) =>
    withConnection({ url, hasSessionProxy: false }, ({ client }) =>
      takeOver(client, { token, sessionId: 's', backendId: 'a' }),
    );
  const dump = (url: string, option: string) => execFileSync(locate('pg_dump')!, [option, url]);
  const load = (url: string, input: Buffer) =>
    execFileSync(locate('psql')!, ['-X', '-v', 'ON_ERROR_STOP=1', url], { input, stdio: 'pipe' });

  test.each(ROUTES)('concurrent opens apply a migration once: %s', async (route) => {
    const { url, pool, ageOf } = await createDatabase(route);
    for (const schema of [BACKEND, GUARD]) await pool.query(stepsSql(schema));
    const { backend, guard } = useLaterRelease();
    expect([await ageOf(backend), await ageOf(guard)]).toEqual(['older', 'older']);
    await Promise.all([1, 2, 3, 4].flatMap(() => [startClient(url), createHoldfast(pool)]));
    expect([await ageOf(backend), await ageOf(guard)]).toEqual(['same', 'same']);
  });

  test('concurrent upgrades apply each migration once, even from an old snapshot', async () => {
    const { pool, value, begin } = await createDatabase();
    await pool.query(stepsSql(TOY));
    const next = withStep(TOY, 'insert into toy.a values (1); select pg_sleep(0.1);');
    const late = await begin('set transaction isolation level repeatable read; select 1');
    await Promise.all([1, 2, 3].map(() => pool.query(withRetriesSql(stepsSql(next)))));
    await late.query(`${stepsSql(next)}; commit`);
    expect(await value('select count(*)::int from toy.a')).toBe(1);
  });

  test('a migration that fails leaves the schema as it was', async () => {
    const { pool, ageOf, value } = await createDatabase();
    await pool.query(stepsSql(TOY));
    const next = withStep(withStep(TOY, 'create table toy.c ();'), 'select 1 / 0;');
    await expect(pool.query(stepsSql(next))).rejects.toThrow('division by zero');
    expect([await ageOf(TOY), await value(`select to_regclass('toy.c')`)]).toEqual(['same', null]);
  });

  test("a migration that's waiting for a table lock doesn't block other statements", async () => {
    const { pool, ageOf, begin, waitForLockWait } = await createDatabase();
    await pool.query(stepsSql(TOY));
    const next = withStep(TOY, 'alter table toy.a add y int; alter table toy.b add y int;');
    const long = await begin('select from toy.b');
    const upgrade = pool.query(withRetriesSql(stepsSql(next)));
    await waitForLockWait();
    await within(pool.query('select from toy.a, toy.b'), 'a statement behind the step');
    await waitForLockWait();
    await long.query('select from toy.a; commit');
    await upgrade;
    expect(await ageOf(next)).toBe('same');
  });

  test.each([
    ['backend', BACKEND, (url: string) => startClient(url)],
    ['guard', GUARD, (_: string, pool: pg.Pool) => createHoldfast(pool)],
  ] as const)(
    'the %s retries a blocked upgrade, and eventually reports why it failed',
    async (part, schema, start) => {
      const { url, pool, begin, ageOf, waitForLockWait } = await createDatabase();
      await pool.query(stepsSql(schema));
      const upgraded = useLaterRelease()[part];
      const other = await begin(stepsSql(schema));
      const givingUp = start(url, pool).catch((error: unknown) => error);
      await waitForLockWait();
      const now = systemClock.now.bind(systemClock);
      const later = vi.spyOn(systemClock, 'now').mockImplementation(() => now() + 31_000);
      onTestFinished(() => later.mockRestore());
      expect(await givingUp).toMatchObject({
        code: 'deadline-exceeded',
        message: expect.stringContaining('pg_stat_activity'),
      });
      later.mockRestore();
      const opening = start(url, pool);
      await waitForLockWait();
      await other.query('select pg_sleep(0.5); commit');
      await opening;
      expect(await ageOf(upgraded)).toBe('same');
    },
  );

  test("a role that isn't allowed to upgrade is told to run `holdfast sql`", async () => {
    const { name, pool, urlOf, poolOf, value } = await createDatabase();
    await sql(`create role keeper; create role app login; alter database ${name} owner to keeper`);
    for (const schema of [BACKEND, GUARD])
      await pool.query(stepsSql(schema, { ownerSql: `'keeper'` }));
    await pool.query(`${grantsSql('holdfast', 'app')}
      alter default privileges for role keeper revoke execute on functions from public`);
    useLaterRelease();
    const advice = { code: 'permission-denied', message: expect.stringContaining('holdfast sql') };
    await expect(open(urlOf('app'))).rejects.toMatchObject(advice);
    await expect(createHoldfast(poolOf('app'))).rejects.toMatchObject(advice);

    // When a superuser's process upgrades the backend, the application's role gets the privileges
    // that it needs without being named.
    await pool.query('revoke execute on all routines in schema holdfast from app, public');
    await startClient(urlOf('postgres'));
    await openSession((await startClient(urlOf('app'))).backend);
    const mayCall = `select has_function_privilege('app', 'holdfast.default_region()', 'execute')`;
    expect(await value(mayCall)).toBe(true);
    await pool.query(printLaterSql('--app', 'app'));
    await useLock(urlOf('app'), poolOf('app'));
    const owners = `select string_agg(distinct proowner::regrole::text, ',') from pg_proc
      where pronamespace::regnamespace::text like 'holdfast%'`;
    expect(await value(owners)).toBe('keeper');
  });

  test('`holdfast sql --schema` upgrades a backend in another schema', async () => {
    const { pool, ageOf } = await createDatabase();
    await pool.query(stepsSql(backendSchema('locks')));
    useLaterRelease();
    expect(await ageOf(backendSchema('locks'))).toBe('older');
    await pool.query(printLaterSql('--schema', 'locks'));
    expect(await ageOf(backendSchema('locks'))).toBe('same');
  });

  test('an older release can use a newer schema without changing it', async () => {
    const { url, pool, value, ageOf } = await createDatabase();
    await useLock(url, pool);
    const schemas = [BACKEND, GUARD, MIGRATION];
    for (const schema of schemas) {
      const step = `create function ${schema.name}.added() returns int language sql as 'select 1';`;
      await pool.query(stepsSql(withStep(schema, step)));
    }
    await useLock(url, pool);
    await migrate(url, 1);
    await pool.query(printSql());
    for (const schema of schemas) expect(await ageOf(schema)).toBe('newer');
    const mayCall = `select has_function_privilege('public', 'holdfast_guard.added()', 'execute')`;
    expect(await value(mayCall)).toBe(true);
  });

  test('a schema with an unknown breaking migration is rejected, even if a compatible one follows it', async () => {
    const { url, pool } = await createDatabase();
    for (const schema of [BACKEND, GUARD, MIGRATION])
      await pool.query(stepsSql(withStep(withStep(schema, '-- Breaking:\nselect;'), 'select;')));
    await expect(open(url)).rejects.toMatchObject(TOO_NEW);
    await expect(createHoldfast(pool)).rejects.toMatchObject(TOO_NEW);
    await expect(migrate(url, 1)).rejects.toMatchObject(TOO_NEW);
    await expect(pool.query(printSql())).rejects.toThrow('Upgrade the holdfast package');
  });

  test('a breaking migration disables the routines that it names, once running transactions have finished', async () => {
    const { pool, value, begin, ageOf } = await createDatabase();
    await pool.query(stepsSql(TOY));
    const create = `create function toy.g() returns int language sql as 'select 2';`;
    const next = withStep(TOY, `-- Breaking: f, p\n${create}`);
    const running = await begin('select toy.f() from toy.b');
    await expect(pool.query(stepsSql(next))).rejects.toMatchObject({ code: '55P03' });
    await running.query('commit');
    const misspelled = stepsSql(withStep(TOY, `-- Breaking: h\n${create}`));
    await expect(pool.query(misspelled)).rejects.toThrow('unknown routine h');
    await pool.query(stepsSql(next));
    for (const text of ['select toy.f()', 'call toy.p(1)'])
      await expect(running.query(text)).rejects.toThrow('Upgrade the holdfast package');
    expect([await value('select toy.g()'), await ageOf(next)]).toEqual([2, 'same']);
  });

  test.each([
    `fence_job('tag', 1000, gen_random_uuid(), ${Array(15).fill('null')}, null, '{}')`,
    `insert_idempotency_key('tag', 1000, gen_random_uuid(), '', 'a', null, null, now())`,
    `run(array['delete from holdfast_guard.jobs'], 'none')`,
  ])('a call that was waiting for a breaking migration is rejected: %s', async (call) => {
    const { pool, value, begin } = await createDatabase();
    await pool.query(printSql());
    const session = await begin(`select holdfast_guard.${call}; commit`);
    const routines = [...GUARD.steps.join('\n').matchAll(/^create function \w+\.(\w+)/gm)];
    const step = `-- Breaking: ${routines.map(([, name]) => name)}\nselect;`;
    const upgrade = await begin(stepsSql(withStep(GUARD, step)));
    const outcome = session.query(`select holdfast_guard.${call}`).catch((error) => error);
    const isWaiting = `select exists (select from pg_locks where not granted and relation::regclass::text like 'holdfast_guard.%')`;
    await eventually(() => value(isWaiting), 'the call to wait');
    await upgrade.query('commit');
    expect(await outcome).toMatchObject({ code: 'HF007' });
  });

  test('restoring a schema-only dump gives a working database with a new backend ID', async () => {
    const [source, copy] = [await createDatabase(), await createDatabase()];
    await useLock(source.url, source.pool);
    await migrate(source.url, 1);
    load(copy.url, dump(source.url, '--schema-only'));
    await Promise.all([1, 2, 3].map(() => useLock(copy.url, copy.pool)));
    await migrate(copy.url, 1);
    await copy.pool.query(printSql());
    const backendId = 'select backend_id from holdfast.meta';
    expect(await copy.value(backendId)).not.toBe(await source.value(backendId));
  });

  test('a data-only dump loads after the migrations', async () => {
    const [source, copy] = [await createDatabase(), await createDatabase()];
    const before = await useLock(source.url, source.pool);
    await copy.pool.query(printSql());
    load(copy.url, dump(source.url, '--data-only'));
    expect(await useLock(copy.url, copy.pool)).toBeGreaterThan(before);
    const backendId = 'select backend_id from holdfast.meta';
    expect(await copy.value(backendId)).toBe(await source.value(backendId));
  });

  test("the backend doesn't get a new ID while a restore is in progress", async () => {
    const { url, pool, value, begin } = await createDatabase();
    await using backend = await open(url);
    const expectNoName = async (): Promise<void> => {
      await expect(openSession(backend)).rejects.toMatchObject({ code: 'unavailable' });
      expect(await value('select count(*)::int from holdfast.meta')).toBe(0);
    };
    const restore = await begin('insert into holdfast.stripe (id, last) values (1, 1)');
    await expectNoName();
    await restore.query('commit');
    await expectNoName();
    // A parallel restore loads each table independently.
    await pool.query(
      'delete from holdfast.stripe; alter table holdfast.meta drop constraint meta_pkey',
    );
    await expectNoName();
    await pool.query('alter table holdfast.meta add primary key (is_only)');
    await openSession(backend);
  });
});
