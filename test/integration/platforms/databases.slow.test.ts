/**
 * Opens Holdfast on emulated managed databases and on PGlite. `prove platforms` also tests paused
 * holders on them.
 */
import { PGlite } from '@electric-sql/pglite';
import { PGLiteSocketServer } from '@electric-sql/pglite-socket';
import mysql from 'mysql2/promise';
import pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';
import { runCommand } from '#support/commands.ts';
import { installed } from '#support/servers/daemon.ts';
import { startMysql } from '#support/servers/mysql.ts';
import { killServer, postgresCommands } from '#support/servers/postgres.ts';
import { emulate, POSTGRES_PLATFORMS } from '#support/servers/postgres-platforms.ts';
import { loadProgram } from '../../../packages/holdfast/src/cli/program.ts';
import { connect } from '../../../packages/holdfast/src/client/client.ts';
import { createHoldfast as createMysqlHoldfast } from '../../../packages/holdfast/src/database/mysql/index.ts';
import {
  createHoldfast as createPostgresHoldfast,
  type Holdfast,
} from '../../../packages/holdfast/src/database/postgres/index.ts';

function openPool(connectionString: string, options: pg.PoolConfig = {}): pg.Pool {
  const pool = new pg.Pool({ connectionString, ...options }).on('error', () => {});
  onTestFinished(() => pool.end());
  return pool;
}

async function expectToWork(holdfast: Holdfast<pg.PoolClient>): Promise<void> {
  const work = async (tx: pg.PoolClient) => (await tx.query('select 1 as one')).rows[0].one;
  expect(await holdfast.withLock('a', work)).toBe(1);
  expect(await holdfast.withIdempotencyKey('a', work)).toBe(1);
  expect(await holdfast.effect('a', async () => 1)).toBe(1);
  expect(
    await holdfast
      .defineJob('a', (_, job) => job.complete(work))
      .enqueueAndWait(undefined, { id: 'a' }),
  ).toBe(1);
  const old = await holdfast.locks.withLock('a', String);
  await holdfast.locks.withLock('a', (grant) => holdfast.withFence(grant, work));
  await expect(holdfast.withFence(old, work, { lock: 'a' })).rejects.toMatchObject({
    code: 'stale-token',
  });
}

function expectRejection(opening: Promise<unknown>, message: RegExp): Promise<void> {
  const refusal = { code: 'unsupported', message: expect.stringMatching(message) };
  return expect(opening).rejects.toMatchObject(refusal);
}

describe.skipIf(!installed(...postgresCommands, 'pgbouncer'))('managed PostgreSQL', () => {
  for (const [name, { refusal, ...platform }] of Object.entries(POSTGRES_PLATFORMS)) {
    if (refusal)
      test(`${name} is rejected at startup, before any tables are created`, async () => {
        await using emulation = await emulate(platform);
        await expectRejection(connect(emulation.url), refusal);
        await expectRejection(createPostgresHoldfast(openPool(emulation.url)), refusal);
        const schemas = "select count(*) from pg_namespace where nspname like 'holdfast%'";
        expect((await emulation.server.psql(schemas)).stdout).toBe('0');
      });
    else
      test(`${name} works with default options`, async () => {
        await using emulation = await emulate(platform);
        await (await connect(emulation.url)).close();
        await using holdfast = await createPostgresHoldfast(openPool(emulation.url));
        await expectToWork(holdfast);
      });
  }

  test('with fsync off, the startup error says how to pass allowUnsafe', async () => {
    await using emulation = await emulate(POSTGRES_PLATFORMS['fsync off']!);
    const pool = openPool(emulation.url);
    await expectRejection(
      createPostgresHoldfast(pool, { locks: 'memory:' }),
      /pass { allowUnsafe: true }/,
    );
    await using holdfast = await createPostgresHoldfast(pool, { allowUnsafe: true });
    await expectToWork(holdfast);
    await expectRejection(connect(pool), /pass { backend: { allowUnsafe: true } }/);
    await (await connect(pool, { backend: { allowUnsafe: true } })).close();
    await (await createPostgresHoldfast(pool, { allowUnsafe: true, locks: emulation.url })).close();
    const args = ['doctor', '--url', `${emulation.url}?allowUnsafe=true`];
    await (await connect(args[2])).close();
    expect((await runCommand(await loadProgram(['doctor']), args)).out).toContain('Turn on fsync');
  });

  test("Neon is rejected if commits don't wait for its storage", async () => {
    await using neon = await emulate(POSTGRES_PLATFORMS.Neon!);
    await neon.server.psql('alter role app set synchronous_commit = local');
    await expectRejection(createPostgresHoldfast(openPool(neon.url)), /synchronous_commit/);
  });

  test.each([
    ['a suspension keeps the epoch', 'a1', true],
    ['a restore begins a new epoch', 'b2', false],
  ])('on Neon, %s', async (_, timeline, isSame) => {
    await using neon = await emulate(POSTGRES_PLATFORMS.Neon!);
    const readEpoch = async () => {
      await using holdfast = await createPostgresHoldfast(openPool(neon.url));
      await holdfast.withLock('a', (tx) => tx.query('select 1'));
      return (await holdfast.locks.backend.status()).epoch;
    };
    const before = await readEpoch();
    await neon.server.psql(`alter database postgres set neon.timeline_id = '${timeline}'`);
    // A crash empties the unlogged tables, which Neon does on every start.
    await killServer(neon.server);
    await using _restarted = await neon.server.restart();
    expect((await readEpoch()) === before).toBe(isSame);
  });
});

/** PGlite compiles and starts a whole PostgreSQL, which takes a busy machine more than a minute. */
const PGLITE = { timeout: 280_000 };

test("PGlite can be guarded, but can't store locks", PGLITE, async () => {
  await using lite = await PGlite.create();
  // The pool takes one connection, and `connect` needs another.
  const server = new PGLiteSocketServer({ db: lite, port: 0, maxConnections: 2 });
  await server.start();
  const pool = new pg.Pool({
    connectionString: `postgres://app@${server.getServerConn()}`,
    max: 1,
  });
  try {
    await expectRejection(
      createPostgresHoldfast(pool, { allowUnsafe: true }),
      /PGlite.*locks: 'memory:'/,
    );
    await expectRejection(connect(pool), /PGlite/);
    await expectRejection(createPostgresHoldfast(lite as never), /PGlite.*socket server/);
    await using holdfast = await createPostgresHoldfast(pool, {
      locks: 'memory:',
      allowUnsafe: true,
    });
    await expectToWork(holdfast);
    const job = { name: 'browsed', id: 'a' };
    await holdfast
      .defineJob(job.name, (_, running) => running.effect('call', () => 1))
      .enqueueAndWait(undefined, { id: job.id, orderingKey: 'key' });
    // The console sends these at the same time, and they have to share the only connection.
    const { list, count, search, activity, history } = holdfast.jobBrowser;
    expect(
      await Promise.all([
        list({ name: job.name, state: 'completed' }),
        count({ name: job.name }),
        search('key', {}),
        activity({ name: job.name }),
        history(job, {}),
      ]),
    ).toMatchObject([
      { items: [job] },
      { completed: 1 },
      { items: [job] },
      { durations: {} },
      { effects: [{ id: 'call' }] },
    ]);
  } finally {
    await pool.end();
    await server.stop();
  }
});

test.skipIf(!installed('mariadbd')).each([
  ['8.0.40-Vitess', /is Vitess.*Use MySQL/],
  ['8.0.11-TiDB-v7.5.1', /is TiDB.*Use MySQL/],
])(
  'MySQL version %s is rejected with an error that names the product',
  async (version, refusal) => {
    await using server = await startMysql('MariaDB', [`--version=${version}`]);
    const pool = mysql.createPool(server.url);
    await expectRejection(createMysqlHoldfast(pool), refusal).finally(() => pool.end());
  },
);
