/**
 * The real databases that the random sequences run on. A database is emptied before each sequence.
 */
import type Sqlite from 'better-sqlite3';
import type { ClientSession, MongoClient } from 'mongodb';
import type { DatabaseClient, Server } from '../database/pair.ts';

export interface Database {
  readonly server: Server;
  readonly client: DatabaseClient;
  /** True if an open transaction blocks every other write. */
  readonly hasOneWriter: boolean;
  /**
   * Forces a transaction that hasn't read anything yet to take its snapshot, if its isolation level
   * uses one.
   */
  takeSnapshot(tx: unknown): unknown;
  clear(): Promise<unknown>;
  close(): Promise<unknown>;
}

interface Kind {
  start(): Promise<Server>;
  clear(client: DatabaseClient, tx: unknown, table: string): unknown;
}

const TABLES = ['jobs', 'workers', 'schedules', 'effects', 'idempotency_keys'];
/**
 * All simulated processes share one pool. It's large because a crashed process never gives back its
 * share, although few connections are ever open.
 */
const POOL_SIZE = 60;

const KINDS = {
  sqlite: {
    start: async () => (await import('../database/sqlite.ts')).startSqliteShop(),
    clear: (_, tx, table) => (tx as Sqlite.Database).exec(`delete from ${table}`),
  },
  postgres: {
    start: async () => (await import('../database/sql.ts')).startPostgresShop(),
    clear: (client, tx, table) =>
      client.raw(tx, `delete from ${table.replace('holdfast_', 'holdfast_guard.')}`),
  },
  mysql: {
    start: async () => (await import('../database/sql.ts')).startMysqlShop(),
    clear: (client, tx, table) => client.raw(tx, `delete from ${table}`),
  },
  mongodb: {
    start: async () => (await import('../database/mongodb.ts')).startMongoShop(),
    clear: (_, tx, table) =>
      (tx as { client: MongoClient }).client
        .db()
        .collection(table)
        .deleteMany({}, { session: tx as ClientSession }),
  },
} satisfies Record<string, Kind>;

export type DatabaseName = keyof typeof KINDS;

export async function startDatabase(name: DatabaseName): Promise<Database> {
  const kind: Kind = KINDS[name];
  const server = await kind.start();
  const client = await server.openDriver(server.url, POOL_SIZE);
  // This creates Holdfast's tables.
  await (await client.guard({})).close();
  return {
    server,
    client,
    hasOneWriter: name === 'sqlite',
    takeSnapshot: (tx) => name === 'mysql' && client.raw(tx, 'select count(*) from sales'),
    clear: () =>
      client.transact(async (tx) => {
        for (const table of ['sales', ...TABLES.map((one) => `holdfast_${one}`)])
          await kind.clear(client, tx, table);
      }),
    close: () => client.close().finally(() => server.stop()),
  };
}
