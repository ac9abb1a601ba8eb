/** What the backend and the guard read from the user's client of Redis. */
import { HoldfastError, invalidArgument } from '../errors.ts';

type KeyPrefix = string | Uint8Array | undefined;

interface Client {
  readonly options?: { readonly keyPrefix?: KeyPrefix };
  /** The clusters, pools and Sentinel clients of node-redis show it only here. */
  readonly _keyPrefix?: KeyPrefix;
}

/** Refuses a client that has the commands of Redis, but no connection. Errors: `unsupported`. */
export function ensureNotHttpClient(client: unknown): void {
  const { evalsha, sendCommand } = Object(client);
  if (!evalsha || sendCommand) return;
  throw new HoldfastError(
    'unsupported',
    'a client that reaches Redis over HTTP, such as @upstash/redis or @vercel/kv, is not supported: pass a client of ioredis or node-redis with the rediss:// URL of the database',
  );
}

/** Returns the text that comes before all keys. It is empty if there is none, as for a URL. Errors: `invalid-argument`. */
export function readKeyPrefix(client: unknown): string {
  const { options, _keyPrefix: prefix = options?.keyPrefix } = (client ?? {}) as Client;
  if (!prefix || typeof prefix === 'string') return prefix ?? '';
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(prefix);
  } catch {
    throw invalidArgument('the keyPrefix of the Redis client is not UTF-8: use a string');
  }
}
