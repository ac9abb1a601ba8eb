/** Faults that make Redis lose acknowledged writes. */

import assert from 'node:assert/strict';
import { listLockSchedules } from '#support/schedules.ts';
import type { TcpProxy } from '#support/servers/proxy.ts';
import type { Redis, Replica, Sentinel } from '#support/servers/redis.ts';
import { eventually } from '#support/waiting.ts';
import { connect } from '../../../../packages/holdfast/src/index.ts';
import { RECOVERY_MS_MAX } from './fleet.ts';
import { LOGIN } from './messages.ts';

export interface Fault {
  readonly name: string;
  readonly primary: Redis;
  /** Runs before the holders take their locks. */
  prepare?(): void;
  /** Injects the fault, and returns the server that the rivals use afterward. */
  cause(): Promise<Redis>;
  /** Undoes the fault, after the holders' delayed writes have been sent. */
  heal?(): Promise<void>;
}

export function restart(primary: Redis, onStart: (server: Redis) => void): Fault {
  const cause = async (): Promise<Redis> => {
    await primary.kill();
    const server = await primary.restart();
    onStart(server);
    return server;
  };
  return { name: 'restart', primary, cause };
}

export function flush(primary: Redis): Fault {
  return {
    name: 'FLUSHALL',
    primary,
    cause: () => primary.command('FLUSHALL').then(() => primary),
  };
}

export function eviction(primary: Redis): Fault {
  const cause = async (): Promise<Redis> => {
    await primary.command('CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lru', 'maxmemory', 1);
    await eventually(
      async () => (await primary.command('DBSIZE')) === 0,
      'the eviction of all keys',
    );
    await primary.command('CONFIG', 'SET', 'maxmemory', 0);
    assert.match(String(await primary.command('INFO', 'stats')), /evicted_keys:[1-9]/);
    return primary;
  };
  return { name: 'eviction', primary, cause };
}

export function failover(primary: Redis, replica: Replica, sentinel: Sentinel): Fault {
  const cause = async (): Promise<Redis> => {
    await primary.kill();
    const isPromoted = async () => (await sentinel.primaryPort()) === replica.port;
    await eventually(isPromoted, 'the failover', RECOVERY_MS_MAX);
    return replica;
  };
  return { name: 'Sentinel failover', primary, prepare: () => replica.lag(), cause };
}

/**
 * Promotes a replica while the old primary keeps running. The holders stay on the old primary until
 * the same scheduled run has started on both.
 */
export function splitBrain(
  primary: Redis,
  replica: Replica,
  routes: Record<'holder' | 'rival', TcpProxy>,
): Fault {
  const redirect = (proxy: TcpProxy): void => {
    proxy.target = replica.port;
    proxy.cut();
  };
  return {
    name: 'split brain',
    primary,
    prepare: () => replica.cutOff(),
    async cause() {
      await replica.promote();
      redirect(routes.rival);
      return replica;
    },
    async heal() {
      const sinceMs = Date.now();
      const hasRepeated = async (): Promise<boolean> => {
        const [one, other] = await Promise.all([readLastRunMs(primary), readLastRunMs(replica)]);
        return one > sinceMs && one === other;
      };
      await eventually(hasRepeated, 'the same run on both primaries', RECOVERY_MS_MAX);
      redirect(routes.holder);
    },
  };
}

async function readLastRunMs({ url }: Redis): Promise<number> {
  // Log in as a worker. A client that may call `INFO` would detect the failover on the workers'
  // behalf.
  await using locks = await connect(url.replace('//', `//${LOGIN.username}:${LOGIN.password}@`));
  const [schedule] = await listLockSchedules(locks);
  return schedule?.lastRun?.scheduledAtMs ?? 0;
}
