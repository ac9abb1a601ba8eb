/**
 * Manages the keys that redlock itself uses, for `changeOver`. There's one key per resource, with a
 * random value and an expiration.
 */

import { toHoldfastError } from '../../backend/redis/faults.ts';
import { abortAfter, type Clock } from '../../base/clock.ts';
import { RESPONSE_MS_MAX, type Requests } from '../../client/session/requests.ts';
import { ensureConnected, type RedisClient, senderOf } from '../../guard/redis/client.ts';
import { readKeyPrefix } from '../../model/redis/client.ts';

/** An ioredis or node-redis client for a single server, Sentinel, or a cluster. @beta */
export interface RedlockClient {
  duplicate(): unknown;
  /** Closes an ioredis client. */
  quit?(): Promise<unknown>;
  /** Closes a node-redis client. */
  close?(): Promise<unknown>;
  readonly isOpen?: boolean;
}

/**
 * `take` also succeeds if a key already has our value, because ioredis resends a command when its
 * response is lost.
 */
const SCRIPT = `
local action, value, duration = unpack(ARGV)
local isOurs = true
for at, found in ipairs(redis.call('MGET', unpack(KEYS))) do
  if found ~= value then
    isOurs = isOurs and action == 'take' and redis.call('EXISTS', KEYS[at]) == 0
  elseif action == 'release' then
    redis.call('DEL', KEYS[at])
  end
end
if isOurs and action ~= 'release' then
  for at = 1, #KEYS do redis.call('PSETEX', KEYS[at], duration, value) end
end
return isOurs and 1 or 0`;

/** Returns whether the action applied to all the keys. `take` and `extend` are all or nothing. */
export type ChangeKeys = (
  action: 'take' | 'extend' | 'release',
  durationMs?: number,
) => Promise<boolean>;

/**
 * Like redlock, this uses the application's client and its `keyPrefix`. Throws `invalid-argument`
 * if that client can't be used.
 */
export function bindKeys(
  client: RedlockClient,
  keys: readonly string[],
  value: string,
): ChangeKeys {
  ensureConnected(client);
  const send = senderOf(client as RedlockClient & RedisClient, readKeyPrefix(client));
  return async (action, durationMs = 0) => {
    try {
      const words = [...keys, action, value, `${durationMs}`];
      return Number(await send(['EVAL', SCRIPT, `${keys.length}`, ...words])) === 1;
    } catch (error) {
      throw toHoldfastError(error, true, { rights: "EVAL, and access to redlock's keys" });
    }
  };
}

/**
 * Gives key changes their own retries and timeout, because the application's client can hang even
 * while our backend connection works.
 */
export async function limitKeys(
  { clock, requests, closed }: { clock: Clock; requests: Requests; closed: AbortSignal },
  change: () => Promise<boolean>,
): Promise<boolean> {
  const { signal, unlink } = abortAfter(clock, RESPONSE_MS_MAX, 'late', closed);
  try {
    return await requests.retry(change, signal);
  } catch (error) {
    throw error === 'late' ? requests.timeoutError(RESPONSE_MS_MAX) : error;
  } finally {
    unlink();
  }
}
