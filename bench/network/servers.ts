/** Starts the servers that calls.ts uses, creates their tables, and puts each behind a proxy. */
import { Redis } from 'ioredis';
import { MongoClient } from 'mongodb';
import mysql from 'mysql2/promise';
import pg from 'pg';
import { startMongo } from '#support/servers/mongodb.ts';
import { startMysql } from '#support/servers/mysql.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import type { Context } from '../../scripts/experiment.ts';
import { TABLES } from '../postgres/designs.ts';

export type ServerName = keyof typeof SERVERS;

export interface Network extends Pick<Context, 'cleanup'> {
  /** Starts a proxy in front of a port, and returns the proxy's port. */
  startProxy(port: number): Promise<number>;
}

export interface Server {
  /** The URL for connecting to the server through its proxy. */
  readonly url: string;
  readonly version: string;
  /** Makes one round trip, using the server's cheapest request. */
  ping(): Promise<unknown>;
}

export const SERVERS = {
  // Use PostgreSQL's default for `shared_buffers`, because our test servers start with less.
  PostgreSQL: {
    command: 'initdb',
    start: () => startPostgres({ settings: { shared_buffers: '128MB' } }),
    prepare: preparePostgres,
  },
  MariaDB: { command: 'mariadbd', start: startMysql, prepare: prepareMysql },
  MongoDB: { command: 'mongod', start: () => startMongo(), prepare: prepareMongo },
  Redis: { command: 'redis-server', start: startRedis, prepare: prepareRedis },
};

export async function startServer(name: ServerName, network: Network): Promise<Server> {
  const { start, prepare } = SERVERS[name];
  const daemon = await start();
  network.cleanup(() => daemon.stop());
  const url = new URL(daemon.url);
  url.port = String(await network.startProxy(daemon.port));
  return await prepare(url.href, network);
}

async function preparePostgres(url: string, { cleanup }: Network): Promise<Server> {
  const client = new pg.Client(url);
  await client.connect();
  cleanup(() => client.end());
  await client.query(TABLES);
  await client.query('create table work (id text primary key, value text)');
  const { rows } = await client.query('show server_version');
  return { url, version: rows[0].server_version, ping: () => client.query(';') };
}

async function prepareMysql(url: string, { cleanup }: Network): Promise<Server> {
  const client = await mysql.createConnection(url);
  cleanup(() => client.end());
  await client.query('create table counter (name varchar(64) primary key, n int not null)');
  await client.query('create database own_locks');
  await client.query('create table own_locks.counter like counter');
  const [rows] = await client.query<mysql.RowDataPacket[]>('select version() as version');
  return { url, version: rows[0]!.version, ping: () => client.ping() };
}

async function prepareMongo(url: string, { cleanup }: Network): Promise<Server> {
  const client = new MongoClient(url);
  cleanup(() => client.close());
  const { version } = await client.db().command({ buildInfo: 1 });
  return { url, version, ping: () => client.db().command({ ping: 1 }) };
}

async function prepareRedis(url: string, { cleanup }: Network): Promise<Server> {
  const client = new Redis(url);
  cleanup(() => client.quit());
  const version = /redis_version:(\S+)/.exec(await client.info('server'))![1]!;
  return { url, version, ping: () => client.ping() };
}
