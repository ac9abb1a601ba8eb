/** The settings of redlock, and the checks of its arguments. All errors are `invalid-argument`. */
import { checkText } from '../../client/names.ts';
import { parseTtl } from '../../client/session/sessions.ts';
import { LIMITS } from '../../engine/contract.ts';
import type { RedisOptions } from '../../engine/redis/open.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { NAME_LENGTH_MAX } from '../../model/seal.ts';
import type { RedlockClient } from './keys.ts';

export interface Settings {
  /** The holder stops earlier than Redis by this part of the duration. @default 0.01 */
  readonly driftFactor: number;
  /** A call waits in the queue for `retryCount × retryDelay` ms, and with -1 for ever. @default 10 */
  readonly retryCount: number;
  /** @default 200 */
  readonly retryDelay: number;
  /** Only for a change-over, in which calls retry as those of redlock do. @default 100 */
  readonly retryJitter: number;
  /** `using` renews at the latest when this many ms are left. @default 500 */
  readonly automaticExtensionThreshold: number;
}

export interface RedlockOptions extends Partial<Settings> {
  /** Also takes the keys of redlock. Required while any process still uses redlock itself. */
  readonly changeOver?: boolean | undefined;
  readonly engine?: RedisOptions | undefined;
}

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
export function mergeSettings(base: Settings, given: Partial<Settings> = {}): Settings {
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

export function checkClients(clients: Iterable<RedlockClient>): RedlockClient {
  const [client, ...others] = new Set(Array.from(clients ?? []));
  if (others.length > 0) {
    throw invalidArgument(
      'independent Redis servers cannot agree on one rising token: pass one client, of a single server, of Sentinel or of a Cluster, and protect the data with a guard',
    );
  }
  if (typeof client?.evalsha === 'function') return client;
  throw invalidArgument('expected a list with one client of ioredis: new Redlock([client])');
}

export function checkDuration(durationMs: number): void {
  if (!Number.isInteger(durationMs) || durationMs < 1) {
    throw invalidArgument(
      `duration: expected a positive integer of milliseconds, got ${durationMs}`,
    );
  }
  parseTtl(`${durationMs}ms`);
}

/** The engine ignores the `keyPrefix` of a client, so it becomes a part of the names. */
export function toLockNames(client: RedlockClient, resources: readonly string[]): string[] {
  if (!Array.isArray(resources) || resources.length === 0 || resources.length > LIMITS.names) {
    throw invalidArgument(`resources: expected a list of 1 to ${LIMITS.names} names`);
  }
  return [...new Set(resources)].map((resource) => {
    const name = (client.options?.keyPrefix ?? '') + checkText(resource, 'a resource');
    if (name.length > 0 && name.length <= NAME_LENGTH_MAX) return name;
    throw invalidArgument(`a resource has 1 to ${NAME_LENGTH_MAX} characters with the keyPrefix`);
  });
}
