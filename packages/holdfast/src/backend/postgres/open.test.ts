/** Tests opening the PostgreSQL backend and installing its schema. */

import pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';
import { listLoadedModules } from '#support/loaded-modules.ts';
import { hasPostgres, startClient, usePostgres } from '#support/postgres-backend.ts';
import { PLANT_OPERATORS, startPostgres } from '#support/servers/postgres.ts';
import { open } from './open.ts';
import { tryInstallSql } from './schema.ts';

test('the SQL contains no question marks, which migration tools treat as parameters', () => {
  expect(tryInstallSql('holdfast')).not.toContain('?');
});

test('rejects an invalid URL without revealing its password', async () => {
  const error = await open('postgres://app:se/cret@host/db').catch((thrown) => thrown);
  expect(error).toMatchObject({
    code: 'invalid-argument',
    message: expect.not.stringContaining('cret'),
  });
});

describe.skipIf(!hasPostgres)('opening PostgreSQL', () => {
  const { servers, sql, urlFor } = usePostgres();
  const use = async (url: string, schema: string): Promise<void> => {
    const client = await startClient(url, { backend: { schema } });
    await client.withLock('a', () => client.counter('n').add());
  };

  test('processes that start at the same time create the schema once', async () => {
    await Promise.all([1, 2, 3, 4].map(() => use(servers.direct.url, 'user')));
    expect(await sql('select count(*) from "user".meta')).toBe('1');
  });

  test.each(['meta', 'session'])(
    'a schema with a foreign table "%s" is left alone',
    async (name) => {
      await sql(`create schema ${name}; create table ${name}.${name} as select 1 as x`);
      await expect(use(servers.direct.url, name)).rejects.toThrow('Choose a different one');
      expect(await sql(`select tablename from pg_tables where schemaname = '${name}'`)).toBe(name);
    },
  );

  test.each(['missing', 'prepared', 'installed'])(
    'the GRANT that the error suggests is sufficient for a schema that is %s',
    async (name) => {
      await sql(`create role "${name}" login`);
      if (name === 'prepared') await sql('create schema prepared');
      if (name === 'installed') await use(servers.direct.url, name);
      const error = await use(urlFor(name), name).catch((thrown) => thrown);
      expect(error.code).toBe('permission-denied');
      expect(error.message.includes('ON DATABASE')).toBe(name === 'missing');
      await sql(/GRANT.*/.exec(error.message)![0]);
      await use(urlFor(name), name);
    },
  );

  test('locks can be acquired and renewed even when the application has exhausted its pool', async () => {
    const pool = new pg.Pool({ connectionString: servers.direct.url, max: 1 });
    const taken = await pool.connect();
    const client = await startClient(pool);
    await client.withLock('a', ({ session }) => client.backend.renew(session.id));
    await client.close();
    taken.release();
    await pool.query('select');
    await pool.end();
  });

  test('rejects a pool of native clients, such as pg-native', async () => {
    const pool = Object.assign(new pg.Pool(), { Client: class {} });
    await expect(open(pool)).rejects.toMatchObject({ code: 'unsupported' });
  });

  test('a client loads nothing from the etcd package', async () => {
    const loaded = await listLoadedModules(servers.direct.url);
    expect(loaded).toContain('backend/postgres/database.ts');
    expect(loaded.filter((name) => name.includes('/packages/etcd/'))).toEqual([]);
  }, 60_000);

  test('works with any default isolation level', async () => {
    await sql(
      `create role careful superuser login; alter role careful set default_transaction_isolation = serializable`,
    );
    await Promise.all([1, 2, 3].map(() => use(urlFor('careful'), 'careful')));
  });

  test('never runs an SQL operator that another role created', async () => {
    await sql(PLANT_OPERATORS);
    await use(servers.direct.url, 'planted');
  });

  test("rejects a server that doesn't sync its write-ahead log", async () => {
    const server = await startPostgres({ settings: { fsync: 'off' } });
    onTestFinished(() => server.stop());
    await expect(open(server.url)).rejects.toThrow('fsync');
    await (await open(server.url, { allowUnsafe: true })).close();
  });
});
