/** The settings of redlock, and the checks of its arguments. All errors are `invalid-argument`. */

import { LIMITS } from '../../backend/contract.ts';
import type { RedisOptions } from '../../backend/redis/open.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkText } from '../../model/names.ts';
import { checkOptions } from '../../model/options.ts';
import { ensureNotHttpClient } from '../../model/redis/client.ts';
import { NAME_LENGTH_MAX } from '../../model/signed-token.ts';
import type { RedlockClient } from './keys.ts';

/** @beta */
export interface Settings {
  /** The holder stops earlier than Redis by this part of the duration. @default 0.01 */
  readonly driftFactor: number;
  /** A call waits in the queue for `retryCount × retryDelay` ms, and with -1 for ever. @default 10 */
  readonly retryCount: number;
  /** @default 200 */
  readonly retryDelay: number;
  /** Only for several resources and for a change-over, where calls retry as those of redlock do. @default 100 */
  readonly retryJitter: number;
  /** `using` renews at the latest when this many ms are left. @default 500 */
  readonly automaticExtensionThreshold: number;
}

/** @beta */
export interface RedlockOptions extends Partial<Settings> {
  /** Also takes the keys of redlock. Required while any process still uses redlock itself. */
  readonly changeOver?: boolean | undefined;
  /** Closes the connections after each call, as the option of `connect` does. Default: true on AWS Lambda and Vercel. */
  readonly serverless?: boolean | undefined;
  readonly backend?: RedisOptions | undefined;
}

/** About 250,000 years. The time of expiry must be a safe integer. */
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

/** Unlike redlock, it refuses unknown names: a mistyped `changeOver` would allow two holders. */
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

/** How often redlock would have retried in this time. */
export function countRetries({ retryCount, retryDelay }: Settings, waitedMs: number): number {
  const count = Math.floor(waitedMs / Math.max(retryDelay, 1));
  return retryCount === -1 ? count : Math.min(count, Math.ceil(retryCount));
}

export function checkClients(clients: Iterable<RedlockClient>): RedlockClient {
  const [client, ...others] = new Set(Array.from(clients ?? []));
  if (others.length > 0) {
    throw invalidArgument(
      'independent Redis servers cannot agree on one rising token: pass one client, of a single server, of Sentinel or of a Cluster, and protect the data with a guard',
    );
  }
  if (!client)
    throw invalidArgument('Redlock must be instantiated with at least one redis client.');
  ensureNotHttpClient(client);
  if (typeof client.duplicate === 'function') return client;
  throw invalidArgument(
    'expected a list with one client of ioredis or node-redis (no pool, and for Sentinel version 6): new Redlock([client])',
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
    const name = checkText(resource, 'a resource');
    if (name.length > 0 && name.length <= NAME_LENGTH_MAX) return name;
    throw invalidArgument(`a resource has 1 to ${NAME_LENGTH_MAX} characters`);
  });
}
