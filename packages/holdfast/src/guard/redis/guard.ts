/**
 * Guards keys in Redis. A single script checks the fencing token, advances the lock's high-water
 * mark, and runs the commands.
 */
import { abortable } from '../../base/abort.ts';
import { abortAfter } from '../../base/clock.ts';
import { warnOnce } from '../../base/node/warn-once.ts';
import { parseDuration } from '../../model/duration.ts';
import { abortError, HoldfastError } from '../../model/errors.ts';
import type { Fenceable } from '../../model/grant.ts';
import { checkOptions } from '../../model/options.ts';
import { readKeyPrefix } from '../../model/redis/client.ts';
import { WARNING_CODE } from '../../model/redis/info.ts';
import { checkRule } from '../fence.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import { checkGuardOptions, type GuardOptions } from '../grants/guard-options.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import type { FenceOptions, Guard } from '../guard.ts';
import { createGuard, type WriteOptions } from '../handle.ts';
import {
  copyCommands,
  copyWords,
  ensureConnected,
  isReadOnly,
  probeServer,
  type RedisClient,
  type RedisWord,
  senderOf,
} from './client.ts';
import { RedisMarks } from './marks.ts';
import { ResponseLimit } from './response-limit.ts';

/** Even with `waitTimeout: 0`, Redis needs time to respond. */
const WAIT_MS_MIN = 1_000;

export interface RedisGuardOptions extends GuardOptions {
  /**
   * Returns the Redis key for a lock's high-water mark. In a cluster, your keys must be in the same
   * hash slot as the mark. By default, the mark uses the lock's name as its hash tag, so the lock
   * `orders/42` can protect a key like `{orders/42}:state`.
   */
  readonly markKey?: ((lock: string) => string) | undefined;
}

export interface RedisRunOptions extends WriteOptions {
  /**
   * The keys that the commands use. Set this if your server or proxy requires scripts to declare
   * their keys.
   */
  readonly keys?: readonly RedisWord[] | undefined;
}

export interface RedisHandle {
  /**
   * Runs Redis commands atomically if the fencing token is still current, and returns their
   * replies. Throws `stale-token` if it isn't, and `invalid-argument` if Redis rejects a command.
   * Can also throw `lock-lost`, or `unavailable` if the request fails or Redis doesn't respond within ten seconds.
   *
   * @example await redis.run([['SET', '{orders/42}:state', 'paid']]);
   */
  run(
    commands: readonly (readonly (RedisWord | number)[])[],
    options?: RedisRunOptions,
  ): Promise<readonly unknown[]>;
}

export interface RedisGuard extends Guard<RedisHandle>, Fenceable {}

/**
 * Protects data in Redis from stale lock holders. The client's `keyPrefix` applies to the high-water marks and to the keys in
 * your commands.
 *
 * **If the guard is in the same Redis as the locks, it loses its marks along with them.** After a flush, a failover, or a
 * restart without persistence, it accepts a stale holder until a newer one has used it. It still rejects a holder that was only
 * paused.
 *
 * Throws `unsupported` if the server's scripts lack `TIME` or can't compare tokens exactly, if it may evict marks or is
 * Active-Active, or if it can't find a command's keys for the `keyPrefix`.
 *
 * @example const guard = await guardRedis(redis, { locks });
 */
export async function guardRedis(
  client: RedisClient,
  options: RedisGuardOptions = {},
): Promise<RedisGuard> {
  checkGuardOptions(options, { markKey: 'function' });
  const verifier = new GrantVerifier('redis', options);
  const keyPrefix = readKeyPrefix(client);
  const requests = new ResponseLimit(senderOf(client, keyPrefix), verifier.clock);
  ensureConnected(client);
  const warning = await probeServer(requests.send);
  const marks = new RedisMarks(requests, verifier, { ...options, keyPrefix });
  await marks.probe();
  if (warning) warnOnce(WARNING_CODE, warning);
  warnOfSharedLoss(options);
  const fence = async (
    grants: readonly VerifiedGrant[],
    { waitTimeout, signal }: FenceOptions,
  ): Promise<void> => {
    const waitMs =
      waitTimeout === undefined
        ? Infinity
        : Math.max(parseDuration(waitTimeout, 'waitTimeout'), WAIT_MS_MIN);
    const limit =
      waitMs < Infinity ? abortAfter(verifier.clock, waitMs, 'time up', signal) : undefined;
    try {
      await abortable(marks.fence(grants), limit?.signal ?? signal);
    } catch (error) {
      if (signal?.aborted) throw abortError(signal, 'rejected');
      if (!limit?.signal.aborted) throw error;
      throw new HoldfastError(
        'deadline-exceeded',
        'Timed out waiting for Redis to check the fencing token.',
        {
          outcome: 'rejected',
        },
      );
    } finally {
      limit?.unlink();
    }
    for (const grant of grants) verifier.reportAccepted(grant);
  };
  const guard = createGuard<RedisHandle>(options, {
    async open(presented, scope, entry) {
      const grants = await verifier.verify(presented, { lock: entry.lock, mustKnowLock: true });
      await fence(grants, entry);
      return {
        async run(commands, how = {}) {
          checkOptions(how, { rule: true, keys: true });
          const rule = checkRule(how.rule);
          const effect = {
            commands: copyCommands(commands),
            keys: copyWords(how.keys ?? [], 'keys'),
          };
          const isRead = rule === 'reusable' && effect.commands.every(isReadOnly);
          return await scope.run(() =>
            isRead ? marks.read(grants, effect) : marks.write(grants, rule, effect),
          );
        },
      };
    },
  });
  return {
    ...guard,
    fence: async (grant, { signal } = {}) => fence(await verifier.verify(grant), { signal }),
  };
}

/**
 * The warning says "if" because proxies, Sentinel, and clusters hide whether two clients use the
 * same server.
 */
function warnOfSharedLoss({ locks }: GuardOptions): void {
  if (locks?.backend?.properties.name !== 'redis') return;
  warnOnce(
    'HOLDFAST_REDIS_MARKS',
    'If your locks are in the same Redis that `guardRedis` protects, a flush, restart, or failover can lose the high-water marks along with the locks. A stale holder could then write. See docs/guides/redis.md.',
  );
}
