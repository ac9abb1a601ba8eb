/** The keys by which redlock itself holds a lock: one for each resource, with a random value and an expiry. */

import { toHoldfastError } from '../../backend/redis/faults.ts';
import { abortAfter, type Clock } from '../../base/clock.ts';
import { RESPONSE_MS_MAX, type Requests } from '../../client/session/requests.ts';
import { ensureConnected, type RedisClient, senderOf } from '../../guard/redis/client.ts';
import { readKeyPrefix } from '../../model/redis/client.ts';

/** A client of ioredis or node-redis: of one server, of Sentinel or of a cluster. @beta */
export interface RedlockClient {
  duplicate(): unknown;
  /** ioredis. */
  quit?(): Promise<unknown>;
  /** node-redis. */
  close?(): Promise<unknown>;
  readonly isOpen?: boolean;
}

/** `take` accepts its own value, because ioredis repeats a command after a lost answer. */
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

/** Returns whether the action applied to all keys. `take` and `extend` change all or none. */
export type ChangeKeys = (
  action: 'take' | 'extend' | 'release',
  durationMs?: number,
) => Promise<boolean>;

/** Uses the client of the user with its `keyPrefix`, as redlock does. Errors: `invalid-argument`. */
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
      throw toHoldfastError(error, true, { rights: 'EVAL, and access to the keys of redlock' });
    }
  };
}

/** The client of the user may hang while the backend answers, so a change of keys has its own retries and time limit. */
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
