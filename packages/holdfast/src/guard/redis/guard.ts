/** Guards keys in Redis. One script compares the token, raises the mark of its lock, and runs the commands. */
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

/** Even with `waitTimeout: 0`, Redis needs time to answer. */
const WAIT_MS_MIN = 1_000;

export interface RedisGuardOptions extends GuardOptions {
  /**
   * The key of a lock's mark. In a cluster the guarded keys must be in the same slot. By default the lock is the
   * hash tag, so `{orders/42}:state` is in the slot of its mark.
   */
  readonly markKey?: ((lock: string) => string) | undefined;
}

export interface RedisRunOptions extends WriteOptions {
  /** The keys that the commands use, for servers and proxies that let a script use only declared keys. */
  readonly keys?: readonly RedisWord[] | undefined;
}

export interface RedisHandle {
  /**
   * Runs Redis commands atomically if the fencing token is still current, and returns their replies. Errors: `stale-token`,
   * `lock-lost`, `unavailable`, and `invalid-argument` for a command that Redis rejects.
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
  const send = senderOf(client, keyPrefix);
  ensureConnected(client);
  const warning = await probeServer(send);
  const marks = new RedisMarks(send, verifier, { ...options, keyPrefix });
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
      throw new HoldfastError('deadline-exceeded', 'Redis did not raise the mark in time', {
        outcome: 'rejected',
      });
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
          return rule === 'reusable' && effect.commands.every(isReadOnly)
            ? await scope.read(() => marks.read(grants, effect))
            : await scope.write(() => marks.write(grants, rule, effect));
        },
      };
    },
  });
  return {
    ...guard,
    fence: async (grant, { signal } = {}) => fence(await verifier.verify(grant), { signal }),
  };
}

/** Proxies, Sentinel and clusters hide whether two clients use the same server, so the text leaves that open. */
function warnOfSharedLoss({ locks }: GuardOptions): void {
  if (locks?.backend?.properties.name !== 'redis') return;
  warnOnce(
    'HOLDFAST_REDIS_MARKS',
    'guardRedis: if the locks are in this same Redis, a flush, restart or failover can lose the marks with them, and a stale holder can then write; see docs/guides/redis.md',
  );
}
