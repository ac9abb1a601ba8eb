/** Opens the backend for a URL, loading only that backend's module. */
import { withoutCredentials } from '../base/url.ts';
import { invalidArgument } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';
import { ensureNotHttpClient } from '../model/redis/client.ts';
import { importPeer } from '../peer.ts';
import type { PgPool } from '../postgres/driver.ts';
import type { Backend, OnRetry } from './contract.ts';
import type { DirectoryOptions } from './directory/options.ts';
import type { EtcdOptions } from './etcd-options.ts';
import type { MongoTarget } from './mongodb/open.ts';
import type { PostgresOptions } from './postgres/open.ts';
import type { RedisTarget } from './redis/drivers/connector.ts';
import type { RedisOptions } from './redis/open.ts';
import type { RowOptions } from './rows/open.ts';

export type BackendTarget = string | URL | PgPool | RedisTarget | MongoTarget;
export type BackendOptions =
  DirectoryOptions | EtcdOptions | PostgresOptions | RedisOptions | RowOptions;

interface BackendModule {
  open(
    target: BackendTarget,
    options: Readonly<Record<string, unknown>>,
    onRetry?: OnRetry,
  ): Promise<Backend>;
  readonly URL_OPTIONS: Readonly<Record<string, true>>;
}

const loadEtcd = () => importPeer('@holdfast/etcd', 'etcd://');

const BACKENDS: Readonly<Record<string, () => Promise<unknown>>> = {
  memory: () => import('./memory.ts'),
  file: () => import('./directory/open.ts'),
  etcd: loadEtcd,
  etcds: loadEtcd,
  'etcd+unix': loadEtcd,
  postgres: () => import('./postgres/open.ts'),
  postgresql: () => import('./postgres/open.ts'),
  mysql: () => import('./mysql/open.ts'),
  mongodb: () => import('./mongodb/open.ts'),
  'mongodb+srv': () => import('./mongodb/open.ts'),
  redis: () => import('./redis/open.ts'),
  rediss: () => import('./redis/open.ts'),
  'redis+sentinel': () => import('./redis/open.ts'),
  'rediss+sentinel': () => import('./redis/open.ts'),
};

/**
 * Opens the backend for a URL such as `file:./path` (or just `./path`), `memory:`,
 * `etcd://a:2379,b:2379`, `postgres://…`, `mysql://…`, `mongodb://…`, or `redis://…`. You can also
 * pass a `pg` pool, a Redis client, or a MongoDB `Db` to use the server it connects to.
 */
export async function openBackend(
  target: BackendTarget,
  options: Readonly<Record<string, unknown>> = {},
  onRetry?: OnRetry,
): Promise<Backend> {
  const url = urlOf(target);
  const scheme = schemeOf(target);
  const backend = BACKENDS[scheme];
  if (scheme === 'kubernetes') {
    throw invalidArgument(
      'Kubernetes URLs aren\'t supported here. Use connectKubernetes from "holdfast/kubernetes", or the "holdfast lead" or "holdfast run" command.',
    );
  }
  if (/^https:.*\.upstash\.io\b/i.test(url))
    throw invalidArgument(
      "This is an Upstash REST URL, which Holdfast can't use. Pass the database's rediss:// URL instead.",
    );
  if (!backend)
    throw invalidArgument(
      `No lock backend supports the URL ${JSON.stringify(withoutCredentials(url))}. ${adviseUrl(scheme, url)}`,
    );
  const { open, URL_OPTIONS } = (await backend()) as BackendModule;
  // `connect` passes its tracer and a signal to every backend, so always allow those options.
  checkOptions(options, { ...URL_OPTIONS, tracer: true, signal: true });
  return await open(schemeOfClient(target) ? target : url, options, onRetry);
}

function adviseUrl(scheme: string, url: string): string {
  if (scheme === 'mariadb') return 'Use mysql:// for MariaDB too.';
  if (scheme === 'sqlite')
    return "SQLite keeps its locks in a directory, so pass that directory's path. With createHoldfast, just leave out `locks`.";
  const serverUrl = scheme === 'unix' ? `etcd+${url}` : guessUrl(url);
  return serverUrl
    ? `You probably want to use ${serverUrl} instead.`
    : 'Pass a directory, or a URL that starts with postgres://, mysql://, mongodb://, redis://, or etcd://.';
}

/** Guesses which backend an address such as `localhost:6379` refers to, going by its port. */
function guessUrl(address: string): string | undefined {
  const [, tls = '', server, port] =
    /^(?:http(s?):\/\/)?([^/:]+(?::(\d+))?)\/?$/i.exec(address) ?? [];
  if (port === '3306') return `mysql://${server}/DATABASE`;
  if (port === '5432') return `postgres://${server}`;
  if (port === '27017') return `mongodb://${server}/DATABASE`;
  return server && `${port === '6379' ? 'redis' : 'etcd'}${tls}://${server}`;
}

/**
 * Returns the URL scheme, or `file` for a path. Throws `invalid-argument` for an invalid target.
 */
export function schemeOf(target: BackendTarget): string {
  // A scheme needs at least two characters, so that a Windows drive such as `C:` counts as a path.
  return /^([a-z][a-z0-9+.-]+):/i.exec(urlOf(target))?.[1]?.toLowerCase() ?? 'file';
}

/** Describes the target for use in messages. Throws `invalid-argument` for an invalid target. */
export function describeTarget(target: BackendTarget): string {
  if (isRedisClient(target)) return "the client's Redis server";
  if (isMongoDb(target)) return `the MongoDB database "${target.databaseName}"`;
  return isPool(target) ? "the pool's database" : withoutCredentials(urlOf(target));
}

function isPool(target: BackendTarget): target is PgPool {
  return typeof (target as PgPool)?.totalCount === 'number';
}

function isRedisClient(target: BackendTarget): target is RedisTarget {
  const { duplicate, sendCommand } = Object(target);
  return typeof (duplicate ?? sendCommand) === 'function';
}

function isMongoDb(target: BackendTarget): target is MongoTarget {
  const { databaseName, client } = Object(target);
  return typeof databaseName === 'string' && typeof client?.startSession === 'function';
}

/** Returns `undefined` unless the target is a driver's object. */
function schemeOfClient(target: BackendTarget): string | undefined {
  if (isPool(target)) return 'postgres';
  if (isRedisClient(target)) return 'redis';
  return isMongoDb(target) ? 'mongodb' : undefined;
}

function urlOf(target: BackendTarget): string {
  const scheme = schemeOfClient(target);
  if (scheme) return `${scheme}:`;
  const { startSession, getConnection } = Object(target);
  if (startSession)
    throw invalidArgument(
      "To keep locks in MongoDB, pass a database: client.db(name), or a Mongoose connection's `db`.",
    );
  if (getConnection)
    throw invalidArgument('To keep locks in MySQL, pass its mysql:// URL instead of a pool.');
  ensureNotHttpClient(target);
  const url = (target as URL)?.href ?? target;
  if (typeof url === 'string' && url !== '') return url;
  throw invalidArgument(
    `connect expected a URL, a path, a "pg" Pool, a Redis client, a MongoDB database, or a backend, but got ${url === '' ? '""' : url}. Check for a missing setting or environment variable.`,
  );
}
