/** Inspects the user's Redis client, for both the Redis backend and the Redis guard. */
import { HoldfastError, invalidArgument } from '../errors.ts';

type KeyPrefix = string | Uint8Array | undefined;

interface Client {
  readonly options?: { readonly keyPrefix?: KeyPrefix };
  /** In node-redis, clusters, pools, and Sentinel clients only expose their prefix here. */
  readonly _keyPrefix?: KeyPrefix;
}

/** Throws `unsupported` for an HTTP-based client, which has Redis commands but no connection. */
export function ensureNotHttpClient(client: unknown): void {
  const { evalsha, sendCommand } = Object(client);
  if (!evalsha || sendCommand) return;
  throw new HoldfastError(
    'unsupported',
    'Clients that connect to Redis over HTTP, such as @upstash/redis or @vercel/kv, are not supported. Pass an ioredis or node-redis client that uses your rediss:// URL instead.',
  );
}

/**
 * Returns the client's key prefix, or an empty string for a URL or a client without one. Throws
 * `invalid-argument` if the prefix isn't UTF-8.
 */
export function readKeyPrefix(client: unknown): string {
  const { options, _keyPrefix: prefix = options?.keyPrefix } = (client ?? {}) as Client;
  if (!prefix || typeof prefix === 'string') return prefix ?? '';
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(prefix);
  } catch {
    throw invalidArgument("The Redis client's keyPrefix is not UTF-8. Use a string instead.");
  }
}
