/** redlock's settings and argument validation. Invalid values throw `invalid-argument`. */

import { LIMITS } from '../../backend/contract.ts';
import type { RedisOptions } from '../../backend/redis/open.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkText, NAME_LENGTH_MAX } from '../../model/names.ts';
import { checkOptions } from '../../model/options.ts';
import { ensureNotHttpClient } from '../../model/redis/client.ts';
import type { RedlockClient } from './keys.ts';

/** @beta */
export interface Settings {
  /**
   * The fraction of the duration to allow for clock drift. The holder treats the lock as expired
   * this much earlier than Redis does.
   * @default 0.01
   */
  readonly driftFactor: number;
  /**
   * A call waits in the queue for up to `retryCount × retryDelay` milliseconds. Use -1 to wait
   * forever.
   * @default 10
   */
  readonly retryCount: number;
  /** @default 200 */
  readonly retryDelay: number;
  /**
   * Random variation in the retry delay, in milliseconds. It only applies with several resources or
   * with `changeOver`, where calls retry the way redlock's do.
   * @default 100
   */
  readonly retryJitter: number;
  /**
   * `using` renews the lock no later than this many milliseconds before it expires.
   * @default 500
   */
  readonly automaticExtensionThreshold: number;
}

/** @beta */
export interface RedlockOptions extends Partial<Settings> {
  /**
   * Also acquires the keys that redlock uses. You must set this as long as any process still runs
   * the original redlock.
   */
  readonly changeOver?: boolean | undefined;
  /**
   * Closes the connections after each call, like the `serverless` option of `connect`. Defaults to
   * true on AWS Lambda and Vercel.
   */
  readonly serverless?: boolean | undefined;
  readonly backend?: RedisOptions | undefined;
}

/** About 250,000 years, which keeps the expiration time a safe integer. */
const DURATION_MS_MAX = 8e15;

export const DEFAULT_SETTINGS: Settings = {
  driftFactor: 0.01,
  retryCount: 10,
  retryDelay: 200,
  retryJitter: 100,
  automaticExtensionThreshold: 500,
};

export const SETTING_NAMES: object = Object.fromEntries(
  Object.keys(DEFAULT_SETTINGS).map((name) => [name, true]),
);

/**
 * Unlike redlock, this rejects unknown settings, because a misspelled `changeOver` would allow two
 * holders at once.
 */
export function mergeSettings(base: Settings, given?: Partial<Settings>): Settings {
  if (!given) return base;
  const defined = Object.entries(given).filter(([, value]) => value !== undefined);
  const settings: Settings = { ...base, ...Object.fromEntries(defined) };
  checkOptions(settings.retryCount === -1 ? { ...settings, retryCount: 0 } : settings, {
    driftFactor: 'number',
    retryCount: 'number',
    retryDelay: 'number',
    retryJitter: 'number',
    automaticExtensionThreshold: 'number',
  });
  return settings;
}

export function waitMsOf({ retryCount, retryDelay }: Settings): number {
  return retryCount === -1 ? Infinity : retryCount * Math.max(retryDelay, 1);
}

/** Returns how many times redlock would have retried during this wait. */
export function countRetries({ retryCount, retryDelay }: Settings, waitedMs: number): number {
  const count = Math.floor(waitedMs / Math.max(retryDelay, 1));
  return retryCount === -1 ? count : Math.min(count, Math.ceil(retryCount));
}

export function checkClients(clients: Iterable<RedlockClient>): RedlockClient {
  const [client, ...others] = new Set(Array.from(clients ?? []));
  if (others.length > 0) {
    throw invalidArgument(
      "Independent Redis servers can't agree on an increasing fencing token. Pass one client (for a single server, Sentinel, or Cluster), and protect your data with a guard.",
    );
  }
  if (!client)
    throw invalidArgument('Redlock must be instantiated with at least one redis client.');
  ensureNotHttpClient(client);
  if (typeof client.duplicate === 'function') return client;
  throw invalidArgument(
    "Expected an array with one ioredis or node-redis client, as in new Redlock([client]). Pools aren't supported, and node-redis Sentinel clients require version 6.",
  );
}

export function parseDuration(duration: number): number {
  if (!Number.isInteger(duration)) {
    throw invalidArgument('Duration must be an integer value in milliseconds.');
  }
  if (duration < 1) throw invalidArgument(`duration: expected at least 1 ms, got ${duration}`);
  return Math.min(duration, DURATION_MS_MAX);
}

export function toLockNames(resources: readonly string[]): string[] {
  if (!Array.isArray(resources) || resources.length === 0 || resources.length > LIMITS.names) {
    throw invalidArgument(`resources: expected a list of 1 to ${LIMITS.names} names`);
  }
  return (resources.length > 1 ? [...new Set(resources)] : resources).map((resource) => {
    const name = checkText(resource, 'resource');
    if (name.length > 0 && name.length <= NAME_LENGTH_MAX) return name;
    throw invalidArgument(`A resource name must have 1 to ${NAME_LENGTH_MAX} characters.`);
  });
}
