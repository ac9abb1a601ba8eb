/** Opens the backend on the Redis or Valkey of a URL, or of a client of `ioredis` or `redis`. */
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

/** The first four can also be in the query of the URL: `redis://cache?prefix=shop&replicas=1`. */
export interface RedisOptions {
  /** The two keys are `{prefix}:data` and `{prefix}:index`, after the `keyPrefix` of a client. @default 'holdfast' */
  readonly prefix?: string | undefined;
  /** The name by which guards tell this backend from others. Redis may forget it, so all processes must know it. @default `redis-${prefix}` */
  readonly backendId?: string | undefined;
  /** Lock requests and renewals wait for so many replicas. Without them, nothing is granted. @default 0 */
  readonly replicas?: number | undefined;
  /** Allows unique names, counters, stock, cells and transactions, although Redis can forget their writes. */
  readonly acceptLoss?: boolean | undefined;
  /** Aborts the opening of the backend. */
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
      `the backend in this Redis is named "${backendId}", and this process expects "${settings.backendId}". If it is the right Redis, add ?backendId=${backendId} to the URL, or rename it with holdfast store adopt. All processes must know the name, because Redis may forget it`,
    );
  } catch (error) {
    database.close();
    throw error;
  }
}

/** Returns the URL without our options. Errors: `invalid-argument`. */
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
    throw invalidArgument(`${name}: expected ${expected}, got ${JSON.stringify(value)}`);
  };
  const prefix =
    take('prefix', /^[\w.:-]{1,58}$/, 'up to 58 letters, digits and _ . : -') ?? 'holdfast';
  return {
    prefix,
    names: createNames(prefix, readKeyPrefix(given)),
    backendId:
      take('backendId', /^[!-~]{1,64}$/, 'up to 64 characters of ASCII') ?? `redis-${prefix}`,
    replicas: Number(take('replicas', /^\d{1,2}$/, 'a small whole number') ?? 0),
    acceptLoss: take('acceptLoss', /^(true|false)$/, 'true or false') === 'true',
    target: query.size > 0 ? `${address}?${query}` : (address ?? given),
  };
}
