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
import type { PostgresOptions } from './postgres/open.ts';
import type { RedisTarget } from './redis/drivers/connector.ts';
import type { RedisOptions } from './redis/open.ts';

export type BackendTarget = string | URL | PgPool | RedisTarget;
export type BackendOptions = DirectoryOptions | EtcdOptions | PostgresOptions | RedisOptions;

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
  redis: () => import('./redis/open.ts'),
  rediss: () => import('./redis/open.ts'),
  'redis+sentinel': () => import('./redis/open.ts'),
  'rediss+sentinel': () => import('./redis/open.ts'),
};

/**
 * Opens the backend for a URL such as `file:./path` (or just `./path`), `memory:`,
 * `etcd://a:2379,b:2379`, `postgres://…`, or `redis://…`. You can also pass a `pg` pool or a Redis
 * client to use the server it connects to.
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
  if (!backend) {
    const serverUrl = scheme === 'unix' ? `etcd+${url}` : guessUrl(url);
    const advice = serverUrl ? ` You probably want to use ${serverUrl} instead.` : '';
    throw invalidArgument(
      `No lock backend supports the URL ${JSON.stringify(withoutCredentials(url))}. Supported URL schemes: ${Object.keys(BACKENDS).join(', ')}.${advice}`,
    );
  }
  const { open, URL_OPTIONS } = (await backend()) as BackendModule;
  // `connect` passes its tracer and a signal to every backend, so always allow those options.
  checkOptions(options, { ...URL_OPTIONS, tracer: true, signal: true });
  return await open(isPool(target) || isRedisClient(target) ? target : url, options, onRetry);
}

/** Guesses which backend an address such as `localhost:6379` refers to, going by its port. */
function guessUrl(address: string): string | undefined {
  const [, tls = '', server, port] =
    /^(?:http(s?):\/\/)?([^/:]+(?::(\d+))?)\/?$/i.exec(address) ?? [];
  if (port === '5432') return `postgres://${server}`;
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
  return isPool(target) ? "the pool's database" : withoutCredentials(urlOf(target));
}

function isPool(target: BackendTarget): target is PgPool {
  return typeof (target as PgPool)?.totalCount === 'number';
}

function isRedisClient(target: BackendTarget): target is RedisTarget {
  const { duplicate, sendCommand } = Object(target);
  return typeof (duplicate ?? sendCommand) === 'function';
}

function urlOf(target: BackendTarget): string {
  if (isPool(target)) return 'postgres:';
  if (isRedisClient(target)) return 'redis:';
  ensureNotHttpClient(target);
  const url = (target as URL)?.href ?? target;
  if (typeof url === 'string' && url !== '') return url;
  throw invalidArgument(
    `connect expected a URL, a path, a "pg" Pool, a Redis client, or a backend, but got ${url === '' ? '""' : url}. Check for a missing setting or environment variable.`,
  );
}
