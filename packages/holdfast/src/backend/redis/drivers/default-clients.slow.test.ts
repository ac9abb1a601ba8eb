/** Tests `connect`, the guard, and `holdfast/redlock` with each client type's default settings. */
import { setTimeout as pause } from 'node:timers/promises';
import { Cluster, Redis as IoRedis } from 'ioredis';
import { createClient, createCluster, createSentinel } from 'redis';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import {
  type Redis,
  type RedisCluster,
  type Sentinel,
  startRedis,
  startRedisCluster,
  startReplica,
  startSentinel,
} from '#support/servers/redis.ts';
import { guardRedis } from '../../../guard/redis/index.ts';
import { connect } from '../../../index.ts';
import Redlock from '../../../integrations/redlock/index.ts';

const at = ({ port }: Redis) => [{ host: '127.0.0.1', port }];
/** Longer than a connection caches a Sentinel's response. */
const QUIET_MS = 2_100;

describe.skipIf(!installed('redis-server'))('default clients', () => {
  let server: Redis;
  let sentinel: Sentinel;
  let cluster: RedisCluster;
  beforeAll(async () => {
    server = await startRedis();
    sentinel = await startSentinel(server);
    cluster = await startRedisCluster();
  });
  afterAll(() => Promise.all([server, sentinel, cluster].map((each) => each?.stop())));

  const CLIENTS = {
    ioredis: (lazyConnect: boolean) => new IoRedis(server.url, { lazyConnect }),
    'ioredis Sentinel': (lazyConnect: boolean) =>
      new IoRedis({ name: sentinel.name, sentinels: at(sentinel), lazyConnect }),
    'ioredis Cluster': (lazyConnect: boolean) => new Cluster([cluster.url], { lazyConnect }),
    'ioredis Cluster with pipelining': (lazyConnect: boolean) =>
      new Cluster([cluster.url], { lazyConnect, enableAutoPipelining: true }),
    redis: () => createClient({ url: server.url }),
    'redis Sentinel': () =>
      createSentinel({ name: sentinel.name, sentinelRootNodes: at(sentinel) }),
    'redis Cluster': () => createCluster({ rootNodes: [{ url: cluster.url }] }),
  };

  describe.for(Object.entries(CLIENTS))('%s', ([kind, create]) => {
    test.for(['lazy', 'connecting', 'connected'])(
      'supports locks and guards when it is %s',
      async (state) => {
        const client = create(state === 'lazy');
        const isNodeRedis = 'isOpen' in client;
        const connecting = isNodeRedis && state !== 'lazy' && client.connect();
        if (state === 'connected') await (isNodeRedis ? connecting : client.ping());
        const name = `${kind}/${state}`;
        await using locks = await connect(client);
        const redlock = new Redlock([client]);
        const old = await redlock.acquire([name], 60_000);
        const oldText = String(old);
        expect(await locks.tryAcquire(name)).toBeUndefined();
        await old.release();

        if (isNodeRedis && !(await connecting)) {
          await expect(guardRedis(client)).rejects.toThrow('await client.connect()');
          await client.connect();
        }
        const guard = await guardRedis(client, { lock: name });
        const write = (grant: unknown) =>
          guard.withFence(String(grant), (redis) =>
            redis.run([
              ['INCR', `{${name}}`],
              ['EXISTS', name],
            ]),
          );
        const changingOver = new Redlock([client], { changeOver: true });
        expect(await changingOver.using([name], 60_000, ({ grant }) => write(grant))).toEqual([
          1, 1,
        ]);
        await expect(write(oldText)).rejects.toMatchObject({ code: 'stale-token' });
        await redlock.quit();
        await expect
          .poll(() => (isNodeRedis ? !client.isOpen : client.status === 'end'))
          .toBe(true);
      },
    );
  });

  test.for(['ioredis Cluster', 'redis Cluster'] as const)(
    'the guard detects an eviction policy through %s',
    async (kind) => {
      const set = (bytes: string) =>
        Promise.all(
          cluster.nodes.map((node) =>
            node.command('CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lru', 'maxmemory', bytes),
          ),
        );
      const client = CLIENTS[kind](true);
      await client.connect();
      await set('1gb');
      try {
        await expect(guardRedis(client)).rejects.toThrow('allkeys-lru');
      } finally {
        await Promise.all([set('0'), client.disconnect()]);
      }
    },
  );
});

describe.skipIf(!installed('redis-server')).concurrent('Sentinel', () => {
  test('after a planned failover, an idle client cannot get a lock from the old primary', async () => {
    await using primary = await startRedis();
    await using _replica = await startReplica(primary);
    await using sentinel = await startSentinel(primary);
    const client = new IoRedis({ name: sentinel.name, sentinels: at(sentinel), lazyConnect: true });
    const redlock = new Redlock([client], { retryCount: 0 });
    await redlock.using(['a'], 30_000, async () => {});
    await sentinel.failOver();
    await pause(QUIET_MS);
    const outcome = await redlock.acquire(['a'], 30_000).then(
      () => 'granted',
      ({ name }) => name,
    );
    await redlock.quit();
    expect(outcome).toBe('ExecutionError');
  });

  test('after a planned failover, no locks are granted until the last lock from the old primary expires', async () => {
    await using primary = await startRedis();
    await using _replica = await startReplica(primary);
    await using sentinel = await startSentinel(primary);
    await using first = await connect(sentinel.url);
    await first.withLock('a', () => {});
    await sentinel.failOver();
    await using second = await connect(sentinel.url, { log() {} });
    // This client simulates one that last confirmed the primary just before the failover.
    const late = new Redlock([new IoRedis(primary.url, { lazyConnect: true })]);
    await pause(500);
    const { expiration } = await late.acquire(['a'], 10_000);
    await late.quit();
    expect(await second.withLock('a', () => Date.now())).toBeGreaterThan(expiration);
  }, 60_000);

  test('an unresponsive Sentinel does not affect held locks or new grants', async () => {
    await using primary = await startRedis();
    await using sentinel = await startSentinel(primary);
    await using locks = await connect(sentinel.url);
    const grant = await locks.acquire('a');
    await sentinel.stopProcess();
    await pause(QUIET_MS);
    // This call times out while the connection is still waiting for the Sentinel.
    await Promise.allSettled([locks.inspect('b', { waitTimeout: 200 })]);
    await pause(9_000);
    expect(await locks.tryAcquire('b')).toBeDefined();
    expect(grant.held).toBe(true);
  }, 60_000);
});
