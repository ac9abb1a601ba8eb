/** The `keyPrefix` of a client of Redis. The engine and the guard put it before all their keys. */
import { invalidArgument } from './errors.ts';

type KeyPrefix = string | Uint8Array | undefined;

interface Client {
  readonly options?: { readonly keyPrefix?: KeyPrefix };
  /** The clusters, pools and Sentinel clients of node-redis show it only here. */
  readonly _keyPrefix?: KeyPrefix;
}

/** Returns an empty text if there is none, as for a URL. Errors: `invalid-argument`. */
export function readKeyPrefix(client: unknown): string {
  const { options, _keyPrefix: prefix = options?.keyPrefix } = (client ?? {}) as Client;
  if (!prefix || typeof prefix === 'string') return prefix ?? '';
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(prefix);
  } catch {
    throw invalidArgument('the keyPrefix of the Redis client is not UTF-8: use a string');
  }
}
