/**
 * Thousands of simultaneous `withLock` calls, with default settings. The cases for MySQL and MongoDB take several minutes, so
 * they only run with `HOLDFAST_TEST_LONG`.
 */
import { MongoClient } from 'mongodb';
import mysql from 'mysql2/promise';
import { describe, expect, onTestFinished, test } from 'vitest';
import { openPool } from '#support/orms/database.ts';
import { installed } from '#support/servers/daemon.ts';
import { startMongo } from '#support/servers/mongodb.ts';
import { startMysql } from '#support/servers/mysql.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { createHoldfast as onMongo } from '../../../packages/holdfast/src/database/mongodb/index.ts';
import { createHoldfast as onMysql } from '../../../packages/holdfast/src/database/mysql/index.ts';
import { createHoldfast as onPostgres } from '../../../packages/holdfast/src/database/postgres/index.ts';
import type { Holdfast } from '../../../packages/holdfast/src/index.ts';
import { times } from './app.ts';

interface Shop {
  readonly holdfast: Holdfast<unknown>;
  /** Inserts a row while holding the lock for its ID. */
  sell(id: number): Promise<unknown>;
  countSales(): Promise<number>;
}

interface Setup {
  readonly name: string;
  readonly canRun: boolean;
  open(): Promise<Shop>;
}

const IS_LONG = Boolean(process.env.HOLDFAST_TEST_LONG);
const TIMEOUT_MS = 300_000;

const SETUPS: Setup[] = [
  {
    name: 'PostgreSQL with its own locks',
    canRun: installed(...postgresCommands),
    open: () => openPostgres(undefined),
  },
  {
    name: 'PostgreSQL with locks in Redis',
    canRun: installed(...postgresCommands, 'redis-server'),
    open: async () => openPostgres(await start(startRedis())),
  },
  ...(['MariaDB', 'MySQL'] as const).map((product) => ({
    name: `${product} with locks in Redis`,
    canRun: IS_LONG && installed('mariadbd', 'redis-server'),
    open: () => openMysql(product),
  })),
  {
    name: 'MongoDB with locks in Redis',
    canRun: IS_LONG && installed('mongod', 'redis-server'),
    open: openMongo,
  },
];

/** Waits for a server to start, stops it after the test, and returns its URL. */
async function start(starting: Promise<{ url: string; stop(): Promise<unknown> }>) {
  const server = await starting;
  onTestFinished(async () => void (await server.stop()));
  return server.url;
}

async function openPostgres(locks: string | undefined): Promise<Shop> {
  const pool = openPool(await start(startPostgres()));
  await pool.query('create table sales (id int primary key)');
  const holdfast = await onPostgres(pool, { locks, log: () => {} });
  onTestFinished(() => holdfast.close().then(() => pool.end()));
  return {
    holdfast,
    sell: (id) =>
      holdfast.withLock(`seats/${id}`, (tx) => tx.query('insert into sales values ($1)', [id])),
    countSales: async () => (await pool.query('select from sales')).rowCount!,
  };
}

async function openMysql(product: 'MariaDB' | 'MySQL'): Promise<Shop> {
  const pool = mysql.createPool(await start(startMysql(product)));
  await pool.query('create table sales (id int primary key)');
  const holdfast = await onMysql(pool, { locks: await start(startRedis()), log: () => {} });
  onTestFinished(() => holdfast.close().then(() => pool.end()));
  return {
    holdfast,
    sell: (id) =>
      holdfast.withLock(`seats/${id}`, (tx) => tx.query('insert into sales values (?)', [id])),
    countSales: async () =>
      (await pool.query<mysql.RowDataPacket[]>('select id from sales'))[0].length,
  };
}

async function openMongo(): Promise<Shop> {
  const client = new MongoClient(await start(startMongo()));
  const sales = await client.db().createCollection('sales');
  const holdfast = await onMongo(client.db(), { locks: await start(startRedis()), log: () => {} });
  onTestFinished(() => holdfast.close().then(() => client.close()));
  return {
    holdfast,
    sell: (id) =>
      holdfast.withLock(`seats/${id}`, (session) => sales.insertOne({ id }, { session })),
    countSales: () => sales.countDocuments(),
  };
}

/** Makes all the calls at once, and returns the distinct error messages. */
async function burst({ sell }: Shop, calls: number): Promise<string[]> {
  const results = await Promise.allSettled(times(calls, sell));
  return [...new Set(results.flatMap((one) => ('reason' in one ? [`${one.reason}`] : [])))];
}

for (const { name, canRun, open } of SETUPS) {
  describe.skipIf(!canRun)(name, { timeout: TIMEOUT_MS }, () => {
    test('a leader stays the leader through 10,000 calls, and none of them fails', async () => {
      const shop = await open();
      const leadership = await shop.holdfast.election('poller').campaign();
      expect(await burst(shop, 10_000)).toEqual([]);
      expect(await shop.countSales()).toBe(10_000);
      await shop.holdfast.withFence(leadership, () => {});
    });

    // Unlike an outer `withLock`, this doesn't use a lock before the burst, so the burst also has to set everything up.
    test('a leader stays the leader through 6,000 calls inside another callback, and none of them fails', async () => {
      const shop = await open();
      const leadership = await shop.holdfast.election('poller').campaign();
      expect(await shop.holdfast.withIdempotencyKey('all', () => burst(shop, 6_000))).toEqual([]);
      expect(await shop.countSales()).toBe(6_000);
      await shop.holdfast.withFence(leadership, () => {});
    });
  });
}
