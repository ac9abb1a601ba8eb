/** Opens the backend that a URL names. Only the module of that backend is loaded. */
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
 * Opens the backend of a URL: `file:./path` or `./path`, `memory:`, `etcd://a:2379,b:2379`,
 * `postgres://…`, `redis://…`. A pool of `pg` or a client of Redis stands for its server.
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
      'Kubernetes is not a backend: use connectKubernetes of "holdfast/kubernetes", holdfast lead or holdfast run',
    );
  }
  if (/^https:.*\.upstash\.io\b/i.test(url))
    throw invalidArgument(
      'this is the REST URL of Upstash: pass the rediss:// URL of the database',
    );
  if (!backend) {
    const [, tls = '', server] = /^(?:http(s?):\/\/)?([^/:]+(?::\d+)?)\/?$/i.exec(url) ?? [];
    const serverUrl = scheme === 'unix' ? `etcd+${url}` : server && `etcd${tls}://${server}`;
    const advice = serverUrl ? `; for a server write ${serverUrl}` : '';
    throw invalidArgument(
      `no backend for ${JSON.stringify(withoutCredentials(url))}; supported URL schemes: ${Object.keys(BACKENDS).join(', ')}${advice}`,
    );
  }
  const { open, URL_OPTIONS } = (await backend()) as BackendModule;
  // `connect` gives its tracer and a signal to every backend.
  checkOptions(options, { ...URL_OPTIONS, tracer: true, signal: true });
  return await open(isPool(target) || isRedisClient(target) ? target : url, options, onRetry);
}

/** The scheme of a path is `file`. Errors: `invalid-argument`. */
export function schemeOf(target: BackendTarget): string {
  // A single letter is a Windows drive.
  return /^([a-z][a-z0-9+.-]+):/i.exec(urlOf(target))?.[1]?.toLowerCase() ?? 'file';
}

/** Names the target in messages. Errors: `invalid-argument`. */
export function describeTarget(target: BackendTarget): string {
  if (isRedisClient(target)) return 'the Redis of the client';
  return isPool(target) ? 'the database of the pool' : withoutCredentials(urlOf(target));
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
    `connect: expected a URL, a path, a Pool of "pg", a client of Redis or a backend, got ${url === '' ? '""' : url}; is a setting missing?`,
  );
}
