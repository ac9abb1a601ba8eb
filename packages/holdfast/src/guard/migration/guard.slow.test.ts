/** Tests the proxy that fences off older database migrators. */

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import pg from 'pg';
import postgres from 'postgres';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { Authority } from '#support/servers/certificate-authority.ts';
import { installed } from '#support/servers/daemon.ts';
import {
  type Postgres,
  postgresCommands,
  startPgBouncer,
  startPostgres,
} from '#support/servers/postgres.ts';
import { checkDatabase, type Database, withConnection } from './database.ts';
import { environmentThroughProxy } from './environment.ts';
import { takeOver } from './mark.ts';
import { MigrationProxy } from './proxy.ts';

test('only the environment variables that point to the database are redirected to the proxy', () => {
  const env = {
    DATABASE_URL: 'postgres://a:secret@db/shop?sslmode=require&options=-c%20x%3D1',
    DIRECT_URL: 'postgresql://a:secret@db:5432/shop',
    OTHER_URL: 'postgres://a:secret@db/other',
    PGSSLMODE: 'require',
  };
  expect(
    environmentThroughProxy(env, new URL(env.DATABASE_URL), { port: 7, password: 'p' }),
  ).toStrictEqual({
    DATABASE_URL: 'postgres://a:p@127.0.0.1:7/shop?options=-c%20x%3D1&sslmode=disable',
    DIRECT_URL: 'postgresql://a:p@127.0.0.1:7/shop?sslmode=disable',
    PGSSLMODE: undefined,
    PGHOST: '127.0.0.1',
    PGPORT: '7',
    PGUSER: 'a',
    PGPASSWORD: 'p',
    PGDATABASE: 'shop',
  });
});

test('DATABASE_URL points to the proxy, even if it pointed to a pooler', () => {
  const env = { DATABASE_URL: 'postgres://app@pooler:6432/pool' };
  const changes = environmentThroughProxy(env, new URL('postgres://a@db/shop'), {
    port: 7,
    password: 'p',
  });
  expect(changes.DATABASE_URL).toBe('postgres://a:p@127.0.0.1:7/shop?sslmode=disable');
});

describe.skipIf(!installed(...postgresCommands, 'pgbouncer', 'openssl'))(
  'with TLS and a password',
  () => {
    let server: Postgres;
    let authority: Authority;
    let database: Database;
    let token = 0;

    beforeAll(async () => {
      authority = new Authority();
      const { cert, key } = authority.issue('/CN=localhost');
      server = await startPostgres();
      const rules = 'host all postgres all trust\nhostssl all all all scram-sha-256';
      for (const [file, text] of Object.entries({
        'server.crt': cert,
        'server.key': key,
        'pg_hba.conf': rules,
      })) {
        await server.psql(
          `copy (select string_to_table('${text}', E'\\n')) to program 'umask 077; cat > ${file}'`,
        );
      }
      await server.psql('alter system set ssl = on');
      await server.psql('select pg_reload_conf()');
      await server.psql(`create role owner; create role migrator login password 'secret' in role owner;
      alter role migrator set role owner; create role other login password 'secret' in role owner`);
      await server.psql('create database shop owner owner');
      const tls = `sslmode=verify-full&sslrootcert=${join(authority.directory, 'ca.pem')}`;
      database = {
        url: `postgres://migrator:secret@127.0.0.1:${server.port}/shop?${tls}`,
        hasSessionProxy: false,
      };
    });
    afterAll(async () => {
      await server?.stop();
      rmSync(authority.directory, { recursive: true });
    });

    async function nextMigrator(changes = {}, target = database) {
      const migrator = { token: ++token, sessionId: `s${token}`, backendId: 'a', ...changes };
      await withConnection(target, ({ client }) => takeOver(client, migrator));
      const proxy = new MigrationProxy(target, migrator);
      onTestFinished(() => proxy[Symbol.dispose]());
      const port = await proxy.listen();
      return { proxy, port, url: `postgres://migrator:${proxy.password}@127.0.0.1:${port}/shop` };
    }

    async function open(url: string): Promise<pg.Client> {
      const client = new pg.Client(url).on('error', () => {});
      onTestFinished(() => client.end());
      await client.connect();
      return client;
    }

    const sleepers = async () =>
      (await server.psql(`select count(*) from pg_stat_activity where wait_event = 'PgSleep'`))
        .stdout;

    test('a takeover terminates a running statement, and rejects new connections from the old migrator', async () => {
      const { url } = await nextMigrator();
      const running = (await open(url)).query('select pg_sleep(60)').catch((error) => error.code);
      await expect.poll(sleepers, { timeout: 10_000 }).toBe('1');
      await nextMigrator();
      expect(await sleepers()).toBe('0');
      expect(await running).toBe('57P01');
      await expect(open(url)).rejects.toThrow('a newer migrator has taken over');
    });

    test('no connection that races with the takeover survives it', async () => {
      const { url } = await nextMigrator();
      const opening = Array.from({ length: 12 }, () => open(url).catch(() => undefined));
      await nextMigrator();
      const answers = opening.map(async (client) =>
        (await client)?.query('select').catch(() => undefined),
      );
      expect((await Promise.all(answers)).filter(Boolean)).toEqual([]);
    });

    test("a migrator with an older token, an equal token, or another backend can't take over", async () => {
      await nextMigrator();
      const mark = token;
      await expect(nextMigrator({ token: mark - 1 })).rejects.toMatchObject({
        code: 'stale-token',
      });
      await expect(nextMigrator({ token: mark })).rejects.toMatchObject({ code: 'stale-token' });
      await expect(nextMigrator({ backendId: 'b' })).rejects.toMatchObject({
        code: 'backend-mismatch',
      });
    });

    test("a migrator doesn't start if its role can't terminate the previous migrator's connections", async () => {
      const old = await open((await nextMigrator()).url);
      const asOther = { ...database, url: database.url.replace('migrator', 'other') };
      await expect(nextMigrator({}, asOther)).rejects.toMatchObject({ code: 'permission-denied' });
      await nextMigrator();
      await expect(old.query('select')).rejects.toThrow();
    });

    test('the proxy forwards settings, large results, and cancellations', async () => {
      const sql = postgres((await nextMigrator()).url, {
        max: 1,
        connection: { search_path: 'mine' },
      });
      onTestFinished(() => sql.end());
      expect(await sql`show search_path`).toEqual([{ search_path: 'mine' }]);
      expect((await sql`select repeat('x', 3000000) as text`)[0]!.text).toHaveLength(3_000_000);
      const running = sql`select pg_sleep(60)`.execute();
      await expect.poll(sleepers, { timeout: 10_000 }).toBe('1');
      running.cancel();
      await expect(running).rejects.toMatchObject({ code: '57014' });
    });

    test("a migration only finishes once the tool's statements have stopped", async () => {
      const { url, proxy } = await nextMigrator();
      (await open(url)).query('select pg_sleep(2)').catch(() => {});
      await expect.poll(sleepers, { timeout: 10_000 }).toBe('1');
      await proxy.finish();
      expect(await sleepers()).toBe('0');
    });

    test('the proxy rejects wrong passwords, malformed messages, and other databases', async () => {
      const { url, port, proxy } = await nextMigrator();
      await expect(open(url.replace(proxy.password, 'guess'))).rejects.toThrow('Wrong password');
      await expect(open(url.replace('shop', 'postgres'))).rejects.toThrow(
        'for the database "shop"',
      );
      for (const garbage of ['GET / HTTP/1.1\r\n\r\n', '\0\0', '\0\0\0\x05x']) {
        await once(connect(port, '127.0.0.1').end(garbage).resume(), 'close');
      }
      expect(proxy.wasUsed).toBe(false);
    });

    test.each(['transaction', 'session'] as const)(
      'a pooler is accepted only in session mode and with `hasSessionProxy`: %s',
      async (poolMode) => {
        const { url, stop } = await startPgBouncer(server, { poolMode });
        onTestFinished(stop);
        await expect(checkDatabase({ url, hasSessionProxy: false })).rejects.toThrow(
          '--env DIRECT_URL',
        );
        const declared = await checkDatabase({ url, hasSessionProxy: true }).catch(
          (error) => error.code,
        );
        expect(declared).toBe(poolMode === 'session' ? 'postgres' : 'unsupported');
      },
    );

    test.each([
      [['psql', '-Atc', 'select current_database()'], 0, 'postgres\n'],
      [['sh', '-c', 'exit 3'], 3, ''],
      [['true'], 64, "it wasn't fenced"],
      [['psql', 'postgres://db/shop'], 64, 'would bypass the fencing proxy'],
    ])('holdfast migrate -- %j exits with %i', async (program, code, text) => {
      const env = { ...process.env, DATABASE_URL: server.url, HOLDFAST_URL: undefined };
      const ended = await new Promise((resolve) => {
        execFile(
          process.execPath,
          [MAIN, 'migrate', '--', ...program],
          { env },
          (error, out, said) => resolve([error ? error.code : 0, out + said]),
        );
      });
      expect(ended).toEqual([code, expect.stringContaining(text)]);
    });
  },
);
