/**
 * The databases used to test holders that are killed or frozen mid-transaction. Each has default
 * settings and one unprivileged user.
 */
import assert from 'node:assert/strict';
import { MongoClient } from 'mongodb';
import { createPool, type RowDataPacket } from 'mysql2/promise';
import pg from 'pg';
import { startMongo } from '#support/servers/mongodb.ts';
import { startMysql } from '#support/servers/mysql.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import type { Context } from '../../../../scripts/experiment.ts';

export interface RunningDatabase {
  readonly store: 'postgres' | 'mysql' | 'mongodb';
  readonly url: string;
  /** Checks whether the server is currently running the slow statement with this label. */
  isRunning(label: string): Promise<boolean>;
}

const CREATE_NOTES = 'create table notes (name varchar(100) primary key, value text)';

export const DATABASES: Readonly<Record<string, (context: Context) => Promise<RunningDatabase>>> = {
  postgres: openPostgres,
  mariadb: (context) => openMysql(context, 'MariaDB'),
  mysql: (context) => openMysql(context, 'MySQL'),
  mongodb: openMongo,
};

async function openPostgres({ cleanup }: Context): Promise<RunningDatabase> {
  const server = await startPostgres();
  cleanup(() => server.stop());
  for (const text of ['create role shop login', 'create database shop owner shop'])
    assert.equal((await server.psql(text)).stderr, '');
  const url = `postgres://shop@127.0.0.1:${server.port}/shop`;
  // An idle connection stays open, because closing it would make room on a server that's full.
  const pool = new pg.Pool({ connectionString: url, idleTimeoutMillis: 0 }).on('error', () => {});
  cleanup(() => pool.end());
  await pool.query(CREATE_NOTES);
  const find = "select from pg_stat_activity where wait_event = 'PgSleep' and query ~ $1";
  return {
    store: 'postgres',
    url,
    isRunning: async (label) => (await pool.query(find, [label])).rowCount === 1,
  };
}

async function openMysql(
  { cleanup }: Context,
  product: 'MariaDB' | 'MySQL',
): Promise<RunningDatabase> {
  const { userUrl: url, stop } = await startMysql(product);
  cleanup(stop);
  const pool = createPool(url);
  cleanup(() => pool.end());
  await pool.query(CREATE_NOTES);
  const find =
    "select 1 from information_schema.processlist where state = 'User sleep' and instr(info, ?)";
  return {
    store: 'mysql',
    url,
    isRunning: async (label) => (await pool.query<RowDataPacket[]>(find, [label]))[0].length === 1,
  };
}

async function openMongo({ cleanup }: Context): Promise<RunningDatabase> {
  const { url, stop } = await startMongo({ hasLogin: true });
  cleanup(stop);
  const client = new MongoClient(url);
  cleanup(() => client.close());
  await client.db().createCollection('notes');
  const find = (label: string) =>
    client.db('admin').aggregate([{ $currentOp: {} }, { $match: { 'command.comment': label } }]);
  return {
    store: 'mongodb',
    url,
    isRunning: async (label) => (await find(label).toArray()).length === 1,
  };
}
