/** Opens the Redis or Valkey backend from a URL, or from an `ioredis` or `redis` client. */
import { abortable } from '../../base/abort.ts';
import { toHex } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import { abortError, invalidArgument } from '../../model/errors.ts';
import type { OptionNames } from '../../model/options.ts';
import { readKeyPrefix } from '../../model/redis/client.ts';
import type { Backend, OnRetry } from '../contract.ts';
import { DatabaseBackend } from '../database/backend.ts';
import { makeFirstContact } from '../database/first-contact.ts';
import { RedisDatabase, type RedisSettings } from './database.ts';
import { createConnector, type RedisTarget } from './drivers/connector.ts';
import { createNames } from './names.ts';

/**
 * Options for the Redis backend. You can also set `prefix`, `backendId`, `replicas`, and
 * `acceptLoss` in the URL, as in `redis://cache?prefix=shop&replicas=1`.
 */
export interface RedisOptions {
  /**
   * The prefix for the backend's two keys, `{prefix}:data` and `{prefix}:index`. If your client has
   * a `keyPrefix`, that comes first.
   * @default 'holdfast'
   */
  readonly prefix?: string | undefined;
  /**
   * The ID that guards use to tell this backend apart from others. Configure the same value in
   * every process, because Redis can lose its stored copy.
   * @default `redis-${prefix}`
   */
  readonly backendId?: string | undefined;
  /**
   * How many replicas must confirm each lock request and renewal. If too few replicas are
   * available, no locks are granted.
   * @default 0
   */
  readonly replicas?: number | undefined;
  /**
   * Allows unique names, counters, stock, cells, and transactions, even though Redis can lose their
   * writes.
   */
  readonly acceptLoss?: boolean | undefined;
  /** Cancels opening the backend. */
  readonly signal?: AbortSignal | undefined;
  /** @internal */
  readonly clock?: Clock | undefined;
  /** @internal */
  readonly random?: Random | undefined;
}

export const URL_OPTIONS: OptionNames<RedisOptions> = {
  prefix: 'string',
  backendId: 'string',
  replicas: 'number',
  acceptLoss: 'boolean',
  signal: true,
  clock: true,
  random: true,
};

type StoreOption = 'prefix' | 'backendId' | 'replicas' | 'acceptLoss';

export async function open(
  given: string | RedisTarget,
  options: RedisOptions = {},
  onRetry?: OnRetry,
): Promise<Backend> {
  const { clock = systemClock, random = systemRandom, signal } = options;
  const { target, ...settings } = parseSettings(given, options);
  const connector = await abortable(createConnector(target, clock), signal).catch((error) => {
    throw signal?.aborted ? abortError(signal, 'rejected') : error;
  });
  const channel = settings.names.channelPrefix + toHex(random.bytes(16));
  const database = new RedisDatabase({ connector, clock, channel, ...settings });
  try {
    const ask = () => database.check(signal);
    const { backendId } = await makeFirstContact(ask, { clock, random, signal, onRetry });
    if (backendId === settings.backendId) return new DatabaseBackend(database);
    throw invalidArgument(
      `This Redis server has backend ID "${backendId}", but this process expects "${settings.backendId}". If it's the right server, add ?backendId=${backendId} to the URL, or change the ID with "holdfast store adopt". Every process must be configured with the ID, because Redis can lose it.`,
    );
  } catch (error) {
    database.close();
    throw error;
  }
}

/** Parses our options and strips them from the URL. Throws `invalid-argument` for a bad value. */
export function parseSettings(
  given: string | RedisTarget,
  options: RedisOptions = {},
): Omit<RedisSettings, 'connector' | 'clock' | 'channel'> & {
  readonly prefix: string;
  readonly target: string | RedisTarget;
} {
  const [address, search] = typeof given === 'string' ? given.split(/\?(?!.*@)(.*)/s) : [];
  const query = new URLSearchParams(search);
  const take = (name: StoreOption, pattern: RegExp, expected: string): string | undefined => {
    const value = (options[name] ?? query.get(name))?.toString();
    query.delete(name);
    if (value === undefined || pattern.test(value)) return value;
    throw invalidArgument(`${name} must be ${expected}, but got ${JSON.stringify(value)}.`);
  };
  const prefix =
    take('prefix', /^[\w.:-]{1,58}$/, '1 to 58 letters, digits, or characters from "_.:-"') ??
    'holdfast';
  return {
    prefix,
    names: createNames(prefix, readKeyPrefix(given)),
    backendId:
      take('backendId', /^[!-~]{1,64}$/, '1 to 64 printable ASCII characters without spaces') ??
      `redis-${prefix}`,
    replicas: Number(take('replicas', /^\d{1,2}$/, 'an integer from 0 to 99') ?? 0),
    acceptLoss: take('acceptLoss', /^(true|false)$/, 'true or false') === 'true',
    target: query.size > 0 ? `${address}?${query}` : (address ?? given),
  };
}
