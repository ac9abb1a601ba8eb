/** Tests what's specific to keeping locks in MySQL and MariaDB. */
import { cpSync, existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import knex from 'knex';
import { Kysely, MysqlDialect } from 'kysely';
import { createPool, type RowDataPacket } from 'mysql2/promise';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { freePort, installed } from '#support/servers/daemon.ts';
import { type Mysql, startMysql } from '#support/servers/mysql.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { systemClock } from '../../base/node/system.ts';
import { connect, type LockClientOptions } from '../../client/client.ts';
import { createHoldfast } from '../../database/mysql/index.ts';
import type { Swap } from '../rows/store.ts';
import { MysqlConnection } from './connection.ts';
import { MysqlRows } from './rows.ts';
import { binary } from './table.ts';

const GALERA = '/usr/lib/galera/libgalera_smm.so';
const PRODUCTS = [
  'MariaDB',
  ...(process.env.HOLDFAST_TEST_LONG ? ['MySQL' as const] : []),
] as const;
const nothing = (): void => {};

function openPool(url: string, connectionLimit = 10) {
  const pool = createPool({ uri: url, connectionLimit, multipleStatements: true });
  onTestFinished(() => pool.end().catch(nothing));
  return pool;
}

async function openLocks(url: string, options: LockClientOptions = {}) {
  const locks = await connect(url, { log: nothing, ...options });
  onTestFinished(() => locks.close());
  return locks;
}

async function startOwn(...args: Parameters<typeof startMysql>): Promise<Mysql> {
  const server = await startMysql(...args);
  onTestFinished(() => server.stop());
  return server;
}

/** Both ways of opening the backend must fail at startup. */
async function expectRejected({ userUrl }: Mysql, text: string): Promise<void> {
  const error = { code: 'unsupported', message: expect.stringContaining(text) };
  await expect(createHoldfast(openPool(userUrl))).rejects.toMatchObject(error);
  await expect(connect(userUrl)).rejects.toMatchObject(error);
}

describe.skipIf(!installed('mariadbd')).each(PRODUCTS)('%s', (product) => {
  let server: Mysql;
  let databases = 0;
  beforeAll(async () => {
    server = await startMysql(product);
  }, 300_000);
  afterAll(() => server?.stop());

  async function setUp() {
    const name = `shop${++databases}`;
    await openPool(server.url).query(
      `create database ${name}; grant all on ${name}.* to shop@'127.0.0.1'`,
    );
    return {
      url: server.userUrl.replace(/test$/, name),
      root: openPool(server.url.replace(/test$/, name)),
    };
  }

  describe('swap', () => {
    const { signal } = new AbortController();
    const set = (key: string, expected: string | undefined, value: Swap['value']): Swap => ({
      key,
      expected,
      value,
      dueMs: undefined,
    });

    async function openStore() {
      const { url, root } = await setUp();
      const own = await openPool(url).getConnection();
      const query = async (text: string) => ({
        rows: (await own.query<RowDataPacket[]>(text))[0],
        changed: 0,
      });
      const store = new MysqlRows(new MysqlConnection(async () => query, systemClock));
      await store.prepare(true, signal);
      const read = () =>
        store.read({ keys: ['a', 'b', 'c'], range: undefined, mustBeLatest: true }, signal);
      const { server: id } = await read();
      const swap = (version: string, swaps: Swap[], from = id) =>
        store.swap({ swaps, version, server: from }, signal);
      await swap('1', [set('a', undefined, 'old'), set('b', undefined, 'old')]);
      const values = async () => Array.from((await read()).rows.values(), ({ value }) => value);
      return { root, swap, values };
    }

    test.each([
      {
        problem: 'a written row has another version',
        swaps: [set('a', '1', 'new'), set('b', '0', 'new')],
      },
      {
        problem: 'a checked row has another version',
        swaps: [set('a', '1', 'new'), set('b', '0', undefined)],
      },
      {
        problem: 'an inserted row exists',
        swaps: [set('a', '1', 'new'), set('b', undefined, 'new')],
      },
      {
        problem: 'a row that must be absent exists',
        swaps: [set('a', '1', 'new'), set('b', undefined, undefined)],
      },
      {
        problem: 'a row that must exist is absent',
        swaps: [set('a', '1', 'new'), set('c', '1', 'new')],
      },
      { problem: 'it reaches another server', swaps: [set('a', '1', 'new')], from: 'replica' },
    ])('changes nothing if $problem', async ({ swaps, from }) => {
      const { swap, values } = await openStore();
      expect(await swap('2', swaps, from)).toBe(false);
      expect(await values()).toEqual(['old', 'old']);
    });

    test("doesn't commit while a row that it only checks has an uncommitted change", async () => {
      const { root, swap, values } = await openStore();
      const rival = await root.getConnection();
      await rival.query(`begin; update holdfast_locks set version = '9' where id = ${binary('b')}`);
      const swaps = [set('a', '1', 'new'), set('b', '1', undefined)];
      expect(await swap('2', swaps)).toBe(false);
      await rival.query('rollback');
      expect(await swap('2', swaps)).toBe(true);
      expect(await values()).toEqual(['new', 'old']);
    });
  });

  test('purges the rows of released locks', async () => {
    const { url, root } = await setUp();
    const locks = await openLocks(url);
    await Promise.all(Array.from({ length: 3_000 }, (_, at) => locks.withLock(`${at}`, nothing)));
    const [rows] = await root.query<RowDataPacket[]>(
      'select id from holdfast_locks where value is null',
    );
    expect(rows.length).toBeLessThan(600);
  });

  test("a canceled call doesn't fail a renewal on the same connection", async () => {
    const { backend } = await openLocks((await setUp()).url);
    const { id } = await backend.open({
      ttlMs: 60_000,
      life: 'ttl',
      by: { holder: '', host: '', pid: 1 },
      namespace: '',
    });
    const canceling = new AbortController();
    const [reading, renewing] = [
      backend.queues({ exactly: ['seat'] }, canceling.signal),
      backend.renew(id),
    ];
    setImmediate(() => canceling.abort());
    await reading.catch(nothing);
    await renewing;
  });

  test('says how to create the table if the user may not', async () => {
    const { url, root } = await setUp();
    const name = new URL(url).pathname.slice(1);
    await root.query(`revoke create on ${name}.* from shop@'127.0.0.1'`);
    const error = await connect(url).catch((thrown) => thrown);
    expect(error.code).toBe('permission-denied');
    await root.query(/run "(.*?)"/.exec(error.message)![1]!);
    await (await openLocks(url)).withLock('seat', nothing);
  });

  test('fails instead of waiting if the table is dropped', async () => {
    const { url, root } = await setUp();
    const locks = await openLocks(url);
    await root.query('drop table holdfast_locks');
    await expect(locks.withLock('seat', nothing)).rejects.toThrow('has been dropped');
  });

  test("logs in with Knex's current password, instead of a pooled connection's old one", async () => {
    const { url, root } = await setUp();
    const { port, pathname } = new URL(url);
    const [user, database] = [`knex${databases}`, pathname.slice(1)];
    let password = 'first';
    await root.query(
      `create user ${user}@'127.0.0.1' identified by '${password}'; grant all on ${database}.* to ${user}@'127.0.0.1'`,
    );
    const settings = {
      host: '127.0.0.1',
      port: Number(port),
      user,
      database,
      allowPublicKeyRetrieval: true,
    };
    const db = knex({
      client: 'mysql2',
      connection() {
        const given = password;
        return { ...settings, password, expirationChecker: () => password !== given };
      },
    });
    onTestFinished(() => db.destroy());
    await using holdfast = await createHoldfast(db);
    await holdfast.locks.withLock('seat', nothing);
    holdfast.locks.backend.disconnect!();
    password = 'second';
    await root.query(`alter user ${user}@'127.0.0.1' identified by '${password}'`);
    await holdfast.locks.withLock('seat', nothing);
  });

  describe('with Kysely, which hides its pool', () => {
    async function openKysely(poolSize: number) {
      const { url } = await setUp();
      const pool = openPool(url, poolSize);
      const holdfast = await createHoldfast(
        new Kysely({ dialect: new MysqlDialect({ pool: pool.pool as never }) }),
        { poolSize },
      );
      onTestFinished(() => holdfast.close());
      return { url, pool, holdfast };
    }

    test('takes its first lock while the application has every other connection', async () => {
      const { pool, holdfast } = await openKysely(4);
      const taking = Array.from({ length: 4 }, () => pool.getConnection());
      await Promise.all(taking.slice(0, 3));
      expect(await holdfast.locks.withLock('seat', () => 'ran', { waitTimeout: '10s' })).toBe(
        'ran',
      );
      for (const taken of taking) (await taken).release();
    });

    test('keeps a lock when its connection is killed', async () => {
      const { url, holdfast } = await openKysely(4);
      const grant = await holdfast.locks.acquire('seat');
      const root = openPool(server.url);
      const find = 'select id from information_schema.processlist where db = ? and user = ?';
      const [rows] = await root.query<RowDataPacket[]>(find, [
        new URL(url).pathname.slice(1),
        'shop',
      ]);
      for (const row of rows) await root.query(`kill ${Object.values(row)[0]}`);
      await holdfast.locks.withLock('other', nothing);
      expect(grant.held).toBe(true);
    });

    test("gives its connection back with the application's settings when it closes", async () => {
      const { pool, holdfast } = await openKysely(2);
      await holdfast.withLock('seat', nothing);
      await holdfast.close();
      const both = await Promise.all([pool.getConnection(), pool.getConnection()]);
      for (const connection of both)
        expect((await connection.query('select @@innodb_lock_wait_timeout as seconds'))[0]).toEqual(
          [{ seconds: 50 }],
        );
    });

    test('rejects locks on a pool of one, and recommends a URL that works', async () => {
      const { url, pool, holdfast } = await openKysely(1);
      await expect(holdfast.withLock('seat', nothing)).rejects.toThrow(
        'set `locks` to your mysql:// URL',
      );
      const db = new Kysely({ dialect: new MysqlDialect({ pool: pool.pool as never }) });
      await using fixed = await createHoldfast(db, { poolSize: 1, locks: url });
      await fixed.withLock('seat', nothing);
    });
  });

  test('rejects a read-only server at startup, and waits if a server becomes read-only later', async () => {
    const root = openPool(server.url);
    const locks = await openLocks((await setUp()).url);
    await root.query('set global read_only = 1');
    onTestFinished(async () => void (await root.query('set global read_only = 0')));
    await expectRejected(server, 'Connect to the primary');
    await expect(locks.backend.queues({ exactly: ['seat'] })).rejects.toMatchObject({
      code: 'unavailable',
    });
    const waiting = locks.withLock('seat', () => 'ran');
    await root.query('set global read_only = 0');
    expect(await waiting).toBe('ran');
  });

  test("warns if the server doesn't flush each commit", async () => {
    const root = openPool(server.url);
    await root.query('set global innodb_flush_log_at_trx_commit = 2');
    onTestFinished(
      async () => void (await root.query('set global innodb_flush_log_at_trx_commit = 1')),
    );
    const { backend } = await openLocks((await setUp()).url);
    expect(backend.properties.warning).toContain('innodb_flush_log_at_trx_commit');
  });

  test('rejects a server that accepts writes while it replicates from another', async () => {
    const other = await startOwn(product, [
      '--server-id=2',
      '--log-bin',
      '--performance-schema=on',
    ]);
    const source = await startOwn(product, ['--server-id=3', '--log-bin']);
    const root = openPool(other.url);
    const change =
      product === 'MariaDB'
        ? `change master to master_host = '127.0.0.1', master_port = ${source.port}, master_user = 'root'`
        : `grant select on performance_schema.* to shop@'127.0.0.1'; change replication source to source_host = '127.0.0.1', source_port = ${source.port}, source_user = 'root', get_source_public_key = 1`;
    await root.query(`${change}; start replica`);
    const tryOpening = () =>
      connect(other.userUrl).then(
        (locks) => locks.close(),
        ({ code }) => code,
      );
    await expect.poll(tryOpening).toBe('unsupported');
    await expectRejected(other, 'replicates from another server');
  }, 180_000);

  test("after a failover to a stale copy, the new holder's token is higher, and the guard rejects the old holder", async () => {
    let primary = await startMysql(product);
    onTestFinished(() => primary.stop());
    await using proxy = await startProxy(primary.port);
    const url = primary.userUrl.replace(`:${primary.port}`, `:${proxy.port}`);
    const open = async () => {
      const holdfast = await createHoldfast(openPool(url), { log: nothing, ttl: '5m' });
      onTestFinished(() => holdfast.close());
      return holdfast;
    };
    const old = await open();
    await old.withLock('seat', nothing);
    const copy = temporaryDirectory();
    await primary.kill();
    // MySQL identifies a server by the ID in this file, which a replica doesn't share.
    cpSync(join(primary.directory, 'data'), copy, {
      recursive: true,
      filter: (path) => !path.endsWith('auto.cnf'),
    });
    primary = await primary.restart();
    const stale = await old.locks.acquire('seat');

    let replica = await startMysql(product);
    onTestFinished(() => replica.stop());
    await replica.kill();
    rmSync(join(replica.directory, 'data'), { recursive: true });
    cpSync(copy, join(replica.directory, 'data'), { recursive: true });
    replica = await replica.restart();
    proxy.target = replica.port;
    proxy.cut();

    const next = await open();
    const grant = await next.locks.acquire('seat');
    expect(stale.held, 'the two holders overlap').toBe(true);
    expect(grant.token).toBeGreaterThan(stale.token);
    await next.withFence(grant, nothing);
    await expect(old.withFence(stale, nothing)).rejects.toMatchObject({ code: 'stale-token' });
  }, 180_000);
});

test.skipIf(!installed('mariadbd'))(
  "MariaDB doesn't treat a row that's too large to read as a free lock",
  async () => {
    const server = await startOwn();
    await (await openLocks(server.userUrl))
      .election('poller')
      .campaign({ value: 'x'.repeat(40_000) });
    await openPool(server.url).query('set global max_allowed_packet = 65536');
    const { backend } = await openLocks(server.userUrl);
    await expect(backend.queues({ prefix: '', limit: 1 })).rejects.toThrow('max_allowed_packet');
  },
);

test.skipIf(!installed('mariadbd') || !existsSync(GALERA))(
  'rejects a Galera cluster',
  async () => {
    const options = `gmcast.listen_addr=tcp://127.0.0.1:${await freePort()};gcache.size=8M`;
    const server = await startOwn('MariaDB', [
      '--wsrep-on',
      `--wsrep-provider=${GALERA}`,
      `--wsrep-provider-options=${options}`,
      '--wsrep-cluster-address=gcomm://',
      '--wsrep-node-address=127.0.0.1',
      '--binlog-format=row',
    ]);
    await expectRejected(server, 'Galera');
  },
  120_000,
);

test.skipIf(!process.env.HOLDFAST_TEST_LONG)(
  'rejects a multi-primary MySQL group',
  async () => {
    const server = await startOwn('MySQL', [
      '--plugin-load-add=group_replication.so',
      '--group-replication-start-on-boot=off',
      '--group-replication-group-name=8a94f357-aab4-11df-86ab-c80aa9429562',
      '--group-replication-single-primary-mode=off',
    ]);
    await expectRejected(server, 'multi-primary');
  },
  300_000,
);
