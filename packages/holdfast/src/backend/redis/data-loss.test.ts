/** Tests that tokens keep increasing and holders stop in time when Redis loses data. */

import { setTimeout as pause } from 'node:timers/promises';
import { describe, expect, type TestContext, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { type Redis, startRedis, startReplica } from '#support/servers/redis.ts';
import { connect, type LockClientOptions } from '../../client/client.ts';

const TTL_MS = 2_000;
const KEYS = ['{holdfast}:data', '{holdfast}:index'] as const;

async function setUp({ onTestFinished }: TestContext) {
  const keep = <T extends Redis>(server: T): T => {
    onTestFinished(() => server.stop());
    return server;
  };
  const server = keep(await startRedis());
  const proxy = await startProxy(server.port);
  onTestFinished(() => proxy.close());
  const join = async (options: LockClientOptions = {}, query = '') => {
    const locks = await connect(`redis://127.0.0.1:${proxy.port}${query}`, {
      ttl: TTL_MS,
      log() {},
      ...options,
    });
    onTestFinished(() => locks.close());
    return locks;
  };
  return { server, proxy, keep, join };
}

/** Each scenario sets up the loss of all later writes, and returns a function that triggers it. */
const LOSSES: Record<
  string,
  (world: Awaited<ReturnType<typeof setUp>>) => Promise<() => Promise<unknown>>
> = {
  'a flush':
    async ({ server }) =>
    () =>
      server.command('FLUSHALL'),
  'the eviction of the data':
    async ({ server }) =>
    () =>
      server.command('DEL', KEYS[0]),
  'the eviction of the index':
    async ({ server }) =>
    () =>
      server.command('DEL', KEYS[1]),
  async 'a restart from a snapshot'({ server, keep }) {
    await server.command('SAVE');
    return () => server.kill().then(server.restart).then(keep);
  },
  async 'a failover to a lagging replica'({ server, proxy, keep }) {
    const replica = keep(await startReplica(server));
    replica.lag();
    return async () => {
      await replica.promote();
      proxy.target = replica.port;
      proxy.cut();
    };
  },
  async 'a rollback within the same process'({ server }) {
    for (const key of KEYS) await server.command('COPY', key, `${key}:old`);
    const script = `for _, key in ipairs(KEYS) do redis.call('RENAME', key .. ':old', key) end`;
    return () => server.command('EVAL', script, 2, ...KEYS);
  },
};

describe.skipIf(!installed('redis-server')).concurrent('a Redis that loses data', () => {
  test.for(Object.keys(LOSSES))(
    "after %s, the lock isn't granted again until the old holder has stopped",
    async (loss, context) => {
      const world = await setUp(context);
      const [first, second] = [await world.join(), await world.join()];
      await first.withLock('other', () => {});
      const lose = await LOSSES[loss]!(world);
      const old = await first.acquire('a');
      expect(await second.tryAcquire('a')).toBeUndefined();
      await lose();
      const lostAtMs = performance.now();
      await expect(second.tryAcquire('a')).rejects.toThrow('no locks will be granted');
      const next = await second.acquire('a', { waitTimeout: 2 * TTL_MS });
      expect(performance.now() - lostAtMs).toBeGreaterThan(TTL_MS * 0.75);
      expect(old.held).toBe(false);
      expect(next.token).toBeGreaterThan(old.token);
      expect(next.backendId).toBe(old.backendId);
    },
  );

  test.for(Object.keys(LOSSES).slice(0, -1))(
    'a newly started process issues higher tokens after %s',
    async (loss, context) => {
      const world = await setUp(context);
      const first = await world.join();
      const lose = await LOSSES[loss]!(world);
      const token = await first.withLock('a', (grant) => grant.token);
      await first.close();
      await lose();
      const second = await world.join();
      const outcome = await second.tryAcquire('a').then(Boolean, ({ code }) => code);
      expect(outcome).toBe(loss === 'a flush' || 'unavailable');
      expect((await second.backend.status()).lastToken).toBeGreaterThan(token);
    },
  );

  test.for([
    ['a new process', 'a snapshot'],
    ['an idle process', 'a snapshot'],
    ['an idle process', 'nothing'],
  ])(
    '%s gets a lock right away if Redis restarted from %s more than a TTL ago',
    async ([process, source], context) => {
      const { server, keep, join } = await setUp(context);
      const idle = await join({ ttl: '1s' });
      const token = await idle.withLock('a', (grant) => grant.token);
      await pause(1_500);
      if (source === 'a snapshot') await server.command('SAVE');
      keep(await server.kill().then(server.restart));
      await pause(2_100);
      const locks = process === 'a new process' ? await join() : idle;
      expect((await locks.tryAcquire('a'))?.token).toBeGreaterThan(token);
    },
  );

  test.for(['a flush', 'a failover to a lagging replica', 'a switch to an empty server'])(
    'new locks are delayed after %s, even if the server has been up for longer than a TTL',
    async (loss, context) => {
      const world = await setUp(context);
      const locks = await world.join();
      const switchServer = (other: Redis) => async () => {
        world.proxy.target = other.port;
        world.proxy.cut();
      };
      const lose = await (LOSSES[loss]?.(world) ??
        startRedis().then(world.keep).then(switchServer));
      await pause(TTL_MS + 1_100);
      await locks.withLock('a', () => {});
      await lose();
      await expect(locks.tryAcquire('a')).rejects.toThrow('no locks will be granted');
    },
  );

  test('after a restart, ending a session from the previous epoch frees its locks immediately', async (context) => {
    const { server, keep, join } = await setUp(context);
    const { backend } = await join();
    const by = { holder: 'test', host: 'test', pid: 1 };
    const { id } = await backend.open({ ttlMs: 300_000, life: 'ttl', by, namespace: '' });
    // The second lock request takes the fast path.
    for (const number of [1, 2]) {
      const names = [`n${number}`];
      const lockRequest = {
        type: 'request',
        id: number,
        names,
        mode: 'exclusive',
        wait: false,
      } as const;
      await backend.apply({ session: id, number, operations: [lockRequest] });
    }
    await server.command('SAVE');
    keep(await server.kill().then(server.restart));
    const next = (await join()).backend;
    const countHeld = async () => (await next.queues({ prefix: 'n', limit: 9 })).items.length;
    await expect(next.renew(id)).rejects.toMatchObject({ code: 'session-lost' });
    expect(await countHeld()).toBe(2);
    await next.end(id);
    expect(await countHeld()).toBe(0);
  });

  test("after data loss, grants pause for the lost holder's TTL, not the next holder's", async (context) => {
    const { server, join } = await setUp(context);
    await (await join({ ttl: '30s' })).acquire('a');
    const brief = await join();
    await server.command('FLUSHALL');
    await expect(brief.acquire('a', { waitTimeout: TTL_MS * 1.5 })).rejects.toMatchObject({
      code: 'not-acquired',
    });
  });

  test('a connected client restores the advanced tokens and the backend ID after FLUSHALL', async (context) => {
    const { server, join } = await setUp(context);
    const { backend } = await join();
    const { epoch, lastToken } = await backend.status();
    await backend.beginEpoch({ after: epoch, above: lastToken + 1e10, backendId: 'shop' });
    await server.command('FLUSHALL');
    expect((await backend.status()).lastToken).toBeGreaterThan(lastToken + 1e10);
    await expect(join()).rejects.toThrow('?backendId=shop');
    await join({}, '?backendId=shop');
  });

  test('locks survive adding the first replica and flushing the script cache', async (context) => {
    const { server, keep, join } = await setUp(context);
    const locks = await join({ ttl: '30s' });
    const { sessionId } = await locks.acquire('a');
    keep(await startReplica(server));
    await server.command('SCRIPT', 'FLUSH');
    await locks.backend.renew(sessionId);
  });

  test('with `replicas`, an isolated primary stops renewing and granting locks', async (context) => {
    const { server, keep, join } = await setUp(context);
    const replica = keep(await startReplica(server));
    const [careful, control] = [await join({}, '?replicas=1'), await join()];
    const grants = [await careful.acquire('a'), await control.acquire('b')];
    replica.lag();
    await expect(careful.tryAcquire('c')).rejects.toMatchObject({ code: 'unavailable' });
    await pause(100);
    expect(grants.map(({ held }) => held)).toEqual([false, true]);
    await replica.catchUp();
    await careful.acquire('a', { waitTimeout: '10s' });
  });

  test('primitives that need durability are rejected unless the user opts in to data loss', async (context) => {
    const { join } = await setUp(context);
    const locks = await join();
    for (const primitive of ['unique', 'counter', 'stock', 'cell'] as const)
      expect(() => locks[primitive]('a')).toThrow('acceptLoss');
    await expect(locks.transact(() => {})).rejects.toMatchObject({ code: 'unsupported' });
    expect(await (await join({}, '?acceptLoss=true')).cell('a').update(() => 'b')).toBe('b');
  });
});
