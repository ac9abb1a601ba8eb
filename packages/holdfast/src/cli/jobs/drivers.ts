/**
 * Connects to each kind of database through its optional peer dependency. Unlike an application, a
 * command never creates or upgrades tables, because the URL may be a typo and the CLI may be newer
 * than the application.
 */
import { existsSync } from 'node:fs';
import { systemClock } from '../../base/node/system.ts';
import { adapterSource } from '../../database/adapter/dialect.ts';
import type { DialectSource } from '../../database/database.ts';
import { HoldfastError } from '../../model/errors.ts';
import { importPeer } from '../../peer.ts';
import { findSqliteFile } from '../stores.ts';

/**
 * A database connection whose sockets time out or are unreferenced, so an unresponsive server can't
 * keep the process alive.
 */
export interface CliConnection {
  /** Returns `undefined` if the database doesn't have the guard's tables. */
  findDialect(): Promise<DialectSource | undefined>;
  close(): Promise<unknown>;
}

const RESPONSE_MS_MAX = 10_000;
const POOL_SIZE = 3;

/** Assumes that `findDatabaseUrl` has already validated the URL's scheme. */
export function connectTo(url: string): Promise<CliConnection> {
  if (/^postgres/i.test(url)) return connectPostgres(url);
  if (/^mysql/i.test(url)) return connectMysql(url);
  return /^mongodb/i.test(url) ? connectMongo(url) : connectSqlite(url);
}

async function connectPostgres(connectionString: string): Promise<CliConnection> {
  const { Pool } = await importPeer<typeof import('pg')>('pg', 'postgres:// URLs');
  const { chooseDriver } = await import('../../database/postgres/clients/index.ts');
  const { postgresSource } = await import('../../database/postgres/dialect.ts');
  const { hasSchema } = await import('../../database/postgres/setup.ts');
  const pool = new Pool({
    connectionString,
    max: POOL_SIZE,
    connectionTimeoutMillis: RESPONSE_MS_MAX,
    query_timeout: RESPONSE_MS_MAX,
  });
  pool.on('error', () => {}).on('acquire', (client) => Object(client).unref());
  return {
    async findDialect() {
      const driver = await chooseDriver(pool);
      return (await hasSchema(driver, systemClock)) ? postgresSource(driver) : undefined;
    },
    close: () => pool.end(),
  };
}

async function connectMysql(uri: string): Promise<CliConnection> {
  const { createPool } = await importPeer<typeof import('mysql2')>('mysql2', 'mysql:// URLs');
  const { chooseDriver } = await import('../../database/mysql/clients/index.ts');
  const { createAdapter, openServer } = await import('../../database/mysql/holdfast.ts');
  const pool = createPool({
    uri,
    connectionLimit: POOL_SIZE,
    connectTimeout: RESPONSE_MS_MAX,
  }).promise();
  pool.on('connection', (connection) => Object(connection).stream.unref());
  return {
    async findDialect() {
      const [tables] = await pool.query({
        sql: `show tables like 'holdfast_marks'`,
        timeout: RESPONSE_MS_MAX,
      });
      if ((tables as unknown[]).length === 0) return undefined;
      return adapterSource(createAdapter(await openServer(await chooseDriver(pool)), POOL_SIZE));
    },
    close: () => pool.end(),
  };
}

async function connectMongo(url: string): Promise<CliConnection> {
  const { MongoClient } = await importPeer<typeof import('mongodb')>('mongodb', 'mongodb:// URLs');
  const { chooseDriver, MARKS } = await import('../../database/mongodb/clients.ts');
  const { mongoAdapter } = await import('../../database/mongodb/adapter.ts');
  const client = new MongoClient(url, {
    serverSelectionTimeoutMS: RESPONSE_MS_MAX,
    socketTimeoutMS: RESPONSE_MS_MAX,
  });
  return {
    async findDialect() {
      const db = (await client.connect()).db();
      const found = await db
        .listCollections({ name: MARKS }, { nameOnly: true, authorizedCollections: true })
        .toArray();
      return found.length > 0 ? adapterSource(mongoAdapter(await chooseDriver(db))) : undefined;
    },
    close: () => client.close(),
  };
}

async function connectSqlite(url: string): Promise<CliConnection> {
  const path = findSqliteFile(url)!;
  if (!existsSync(path)) throw new HoldfastError('not-found', "The file doesn't exist.");
  const { SqliteAdapter } = await import('../../database/sqlite/adapter.ts');
  const { DatabaseSync } = process.getBuiltinModule('node:sqlite');
  const database = new DatabaseSync(path);
  const adapter = new SqliteAdapter(database);
  return {
    async findDialect() {
      database.exec(`pragma busy_timeout = ${RESPONSE_MS_MAX}`);
      const tables = database
        .prepare(`select 1 from sqlite_master where name = 'holdfast_marks'`)
        .all();
      return tables.length > 0 ? adapterSource(adapter) : undefined;
    },
    close: async () => adapter.close(),
  };
}
