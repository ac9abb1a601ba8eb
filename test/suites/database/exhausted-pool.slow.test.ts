/**
 * A healthy leader keeps its leadership while slow queries take up its application's whole pool for
 * three TTLs. Every client runs at the same time, with the default TTL.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { MongoClient } from 'mongodb';
import { describe, type TestContext, test } from 'vitest';
import { ORMS } from '#support/orms/clients.ts';
import { MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { TTL_MS_DEFAULT } from '../../../packages/holdfast/src/client/session/sessions.ts';
import type { HoldfastOptions } from '../../../packages/holdfast/src/index.ts';
import { MONGO_CLIENTS, startMongoShop } from './mongodb.ts';
import type { DatabaseClient, OpenClient } from './pair.ts';
import { nothing } from './scene.ts';
import { startMysqlShop, startPostgresShop, toClients } from './sql.ts';

const POOL_SIZE = 4;
const BUSY_MS = 3 * TTL_MS_DEFAULT;
const SLOW_SECONDS = BUSY_MS / 1_000 + 3;
const KEPT = { isPoolBusy: true, isLeader: true };

interface Setup {
  readonly url: string;
  /** Runs a query that takes longer than `BUSY_MS`. */
  runSlowQuery(client: DatabaseClient): Promise<unknown>;
  runQuickQuery(client: DatabaseClient): Promise<unknown>;
  readonly options?: HoldfastOptions;
}

async function leadOnBusyPool(name: string, open: OpenClient, setup: Setup, context: TestContext) {
  const client = await open(setup.url, POOL_SIZE);
  // Kysely hides its `pg` pool, so the setup guide passes the database's URL.
  const locks = name === 'Kysely' && setup.url.startsWith('postgres') ? setup.url : undefined;
  const holdfast = await client.guard({ log: nothing, locks, ...setup.options });
  context.onTestFinished(async () => void (await holdfast.close().then(client.close)));
  const leadership = await holdfast.election(name).campaign();
  // Pools may give up on the queries that have to wait.
  for (let count = 0; count < POOL_SIZE; count++) setup.runSlowQuery(client).catch(nothing);
  await sleep(1_000);
  let isPoolBusy = true;
  setup.runQuickQuery(client).then(() => (isPoolBusy = false), nothing);
  await sleep(BUSY_MS);
  return { isPoolBusy, isLeader: leadership.held };
}

async function expectEveryLeaderToStay(
  clients: Readonly<Record<string, OpenClient>>,
  setup: Setup,
  context: TestContext,
): Promise<void> {
  await Promise.all(
    Object.entries(clients).map(async ([name, open]) =>
      context.expect.soft(await leadOnBusyPool(name, open, setup, context), name).toEqual(KEPT),
    ),
  );
}

function withSql(url: string, slowQuery: string): Setup {
  return {
    url,
    runSlowQuery: (client) => client.raw(client.pool, slowQuery),
    runQuickQuery: (client) => client.raw(client.pool, 'select 1'),
  };
}

async function startMongoSetup({ onTestFinished }: TestContext): Promise<Setup> {
  const server = await startMongoShop();
  onTestFinished(async () => void (await server.stop()));
  return {
    url: server.url,
    // A change stream keeps its connection while it waits. Slow JavaScript would stall the whole server.
    runSlowQuery: (client) =>
      client.transact(async (session) => {
        const sales = (session as { client: MongoClient }).client.db().collection('sales');
        await sales.watch([], { maxAwaitTimeMS: SLOW_SECONDS * 1_000 }).tryNext();
      }),
    runQuickQuery: (client) => client.countSales(undefined, 'slow'),
  };
}

describe.concurrent('a leader whose pool is exhausted', { timeout: 180_000 }, () => {
  test.skipIf(!hasPostgres)('keeps leading on every PostgreSQL client', async (context) => {
    const { url, stop } = await startPostgresShop();
    context.onTestFinished(async () => void (await stop()));
    const setup = withSql(url, `select pg_sleep(${SLOW_SECONDS})::text`);
    await expectEveryLeaderToStay(toClients(ORMS), setup, context);
  });

  test.skipIf(!installed('mariadbd'))('keeps leading on every MySQL client', async (context) => {
    const { url, stop } = await startMysqlShop();
    context.onTestFinished(async () => void (await stop()));
    const setup = withSql(url, `do sleep(${SLOW_SECONDS})`);
    await expectEveryLeaderToStay(toClients(MYSQL_ORMS), setup, context);
  });

  describe.skipIf(!installed('mongod'))('on MongoDB', () => {
    test('keeps leading if its locks have a second client', async (context) => {
      const setup = await startMongoSetup(context);
      const second = new MongoClient(setup.url);
      context.onTestFinished(() => second.close());
      await expectEveryLeaderToStay(
        MONGO_CLIENTS,
        { ...setup, options: { locks: second.db() } },
        context,
      );
    });

    test('control: stops leading if its locks share the pool', async (context) => {
      const setup = await startMongoSetup(context);
      const result = await leadOnBusyPool('control', MONGO_CLIENTS.mongodb!, setup, context);
      context.expect(result).toEqual({ isPoolBusy: true, isLeader: false });
    });
  });
});
