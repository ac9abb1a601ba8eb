/** Tests `connect` with user-supplied clients, restricted permissions, and failovers. */
import { execFile } from 'node:child_process';
import { inspect, promisify } from 'node:util';
import { Cluster, Redis as IoRedis } from 'ioredis';
import { createClient, createCluster } from 'redis';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { listLoadedModules } from '#support/loaded-modules.ts';
import { installed } from '#support/servers/daemon.ts';
import {
  type Redis,
  startRedis,
  startRedisCluster,
  startReplica,
  startSentinel,
} from '#support/servers/redis.ts';
import { eventually } from '#support/waiting.ts';
import { SOURCE_FLAGS } from '../../../../../../scripts/source.mjs';
import { connect, type LockClient } from '../../../index.ts';

const OPTIONS = { waitTimeout: '30s', log: () => {} } as const;

/**
 * Makes the second client wait for the first client's lock while `meanwhile` runs, and then hands
 * the lock over.
 */
async function handOver(
  from: LockClient,
  to: LockClient,
  meanwhile?: () => Promise<unknown>,
): Promise<void> {
  const held = await from.acquire('job');
  let isWaiting = false;
  const next = to.withLock('job', ({ token }) => token, { onWait: () => (isWaiting = true) });
  await eventually(() => isWaiting, 'the waiter');
  await meanwhile?.();
  await held.release();
  expect(await next).toBeGreaterThan(held.token);
}

describe.skipIf(!installed('redis-server'))('connect', () => {
  let server: Redis;
  beforeAll(async () => {
    server = await startRedis({ password: 'secret' });
  });
  afterAll(() => server?.stop());

  it.concurrent('leaves a former primary that is still responding', async () => {
    await using primary = await startRedis();
    await using replica = await startReplica(primary);
    await using sentinel = await startSentinel(primary);
    await using one = await connect(sentinel.url, OPTIONS);
    await using other = await connect(sentinel.url, OPTIONS);
    // With this ACL, Sentinel can neither demote the primary nor close its connections.
    await primary.command('ACL', 'SETUSER', 'default', '-slaveof', '-replicaof', '-client');
    const held = await one.acquire('old');
    await handOver(one, other, async () => {
      await sentinel.failOver();
      await eventually(() => held.signal.aborted, 'the loss of the lock');
    });
    expect(await primary.command('ROLE')).toContain('master');
    await using direct = await connect(replica.url, OPTIONS);
    await handOver(one, direct);
  });

  it.concurrent('follows a cluster slot that moves to another node', async () => {
    await using cluster = await startRedisCluster();
    await using one = await connect(cluster.url, OPTIONS);
    await using other = await connect(createClient({ url: cluster.url }), OPTIONS);
    const before = await cluster.owner('{holdfast}');
    await handOver(one, other, () => cluster.moveSlot('{holdfast}'));
    expect(await before.command('DBSIZE')).toBe(0);
  });

  it.concurrent("shares locks between clients with the same key prefix, and doesn't close those clients", async () => {
    const io = new IoRedis(server.url, { keyPrefix: 'app:' });
    const node = await createClient({ url: server.url, keyPrefix: Buffer.from('app:') }).connect();
    try {
      const [one, other] = [await connect(io, OPTIONS), await connect(node, OPTIONS)];
      await handOver(one, other);
      await Promise.all([one.close(), other.close()]);
      expect([await io.ping(), await node.ping()]).toEqual(['PONG', 'PONG']);
    } finally {
      io.disconnect();
      node.destroy();
    }
  });

  it.concurrent('isolates the keys and channels of clients with different key prefixes', async () => {
    await using own = await startRedis();
    const join = (keyPrefix: string) =>
      connect(new IoRedis(own.url, { keyPrefix, lazyConnect: true }), OPTIONS);
    await using staging = await join('staging:');
    await using production = await connect(
      createClient({ url: own.url, keyPrefix: 'production:' }),
      OPTIONS,
    );
    for (const locks of [staging, production]) expect(await locks.tryAcquire('a')).toBeDefined();
    const list = async (...words: [string, string]) =>
      ((await own.command(...words)) as string[]).sort();
    expect(await list('KEYS', '*data')).toEqual([
      'production:{holdfast}:data',
      'staging:{holdfast}:data',
    ]);
    await eventually(
      async () => (await list('PUBSUB', 'CHANNELS')).length === 2,
      'the subscribers',
    );
    expect((await list('PUBSUB', 'CHANNELS')).join()).toMatch(
      /^production:holdfast:\w+,staging:holdfast:/,
    );
  });

  it.concurrent("uses a cluster client's key prefix, unless it would spread the keys across slots", async () => {
    await using cluster = await startRedisCluster();
    const rootNodes = [{ url: cluster.url }];
    await using one = await connect(createCluster({ rootNodes, keyPrefix: 'app:' }), OPTIONS);
    const io = (keyPrefix: string) =>
      new Cluster([cluster.url], { lazyConnect: true, redisOptions: { keyPrefix } });
    await using other = await connect(io('app:'), OPTIONS);
    await handOver(one, other);
    expect(await (await cluster.owner('{holdfast}')).command('EXISTS', 'app:{holdfast}:data')).toBe(
      1,
    );
    await expect(connect(io('{}'))).rejects.toThrow('empty hash tag');
  });

  it.concurrent('uses the database that a client has selected', async () => {
    const [io, node] = [new IoRedis(server.url), await createClient({ url: server.url }).connect()];
    try {
      await Promise.all([io.select(5), node.select(5)]);
      await using direct = await connect(`${server.url}/5`, OPTIONS);
      await direct.acquire('selected');
      for (const client of [io, node]) {
        await using locks = await connect(client, OPTIONS);
        expect(await locks.tryAcquire('selected')).toBeUndefined();
      }
    } finally {
      io.disconnect();
      node.destroy();
    }
  });

  it.concurrent("rejects a client whose database number can't be determined", async () => {
    await server.command(
      'ACL',
      'SETUSER',
      ...'mute on >secret ~* &* +@all -client|info'.split(' '),
    );
    const node = await createClient({ url: server.url.replace('//', '//mute') }).connect();
    try {
      await expect(connect(node)).rejects.toMatchObject({
        code: 'unsupported',
        message: expect.stringContaining('client.duplicate({ database: 0 })'),
      });
      await (await connect(node.duplicate({ database: 0 }), OPTIONS)).close();
    } finally {
      node.destroy();
    }
  });

  it.concurrent('only needs access to its own keys, and no admin commands', async () => {
    const rights =
      '~{app}:* &app:* +@read +@write +@scripting +@pubsub +@connection +info +time -function -fcall'.split(
        ' ',
      );
    await server.command('ACL', 'SETUSER', 'app', 'on', '>p@ss/', ...rights);
    const url = `redis://app:p%40ss%2F@127.0.0.1:${server.port}`;
    await using one = await connect(`${url}?prefix=app`, OPTIONS);
    await using other = await connect(`${url}?prefix=app`, OPTIONS);
    await handOver(one, other);
    await expect(connect(url)).rejects.toMatchObject({ code: 'permission-denied' });
  });

  it.concurrent('reports a wrong password without revealing it', async () => {
    const error = await connect(server.url.replace('secret', 'mistyped')).catch((cause) => cause);
    expect(error.code).toBe('unauthenticated');
    expect(inspect(error, { depth: 10 })).not.toContain('mistyped');
  });

  it.concurrent('lets a program exit without calling close()', async () => {
    const program = `
      import { createClient } from 'redis';
      import { connect } from '${new URL('../../../index.ts', import.meta.url)}';
      const clients = [await connect('${server.url}'), await connect(createClient({ url: '${server.url}' }))];
      const work = () => new Promise((resolve) => setTimeout(resolve, 20));
      await Promise.all([...clients, ...clients].map((locks) => locks.withLock('exit', work)));
      console.log(process.getActiveResourcesInfo().includes('TCPSocketWrap'));`;
    const args = [...SOURCE_FLAGS, '--input-type=module', '-e', program];
    expect(
      (await promisify(execFile)(process.execPath, args, { timeout: 30_000 })).stdout,
    ).toContain('false');
  });

  it('loads nothing from the etcd package', async () => {
    const loaded = await listLoadedModules(server.url);
    expect(loaded).toContain('backend/redis/open.ts');
    expect(loaded.filter((name) => name.includes('/packages/etcd/'))).toEqual([]);
  });
});
