/** Tests that `holdfast/redlock` is a drop-in replacement for redlock, on a real Redis server. */

import { setTimeout as pause } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { untilCollected } from '#support/garbage.ts';
import { realRedlock } from '#support/real-redlock.ts';
import { installed } from '#support/servers/daemon.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { startRedis } from '#support/servers/redis.ts';
import { eventually } from '#support/waiting.ts';
import { connect } from '../../client/client.ts';
import { guardRedis } from '../../guard/redis/index.ts';
import * as adapter from './index.ts';

const { Redlock } = adapter;
const LONG_MS = 60_000;
const TRY = { retryCount: 0 };
const WAIT = { retryCount: -1, retryDelay: 20 };
const FAILED = { name: 'ExecutionError' };
const DAY_MS = 86_400_000;

async function countScripts(client: Redis): Promise<number> {
  return Number(/evalsha:calls=(\d+)/.exec(await client.info('commandstats'))![1]);
}

describe.skipIf(!installed('redis-server')).concurrent('holdfast/redlock', () => {
  let server: Awaited<ReturnType<typeof startRedis>>;
  const clients: Redis[] = [];
  /**
   * Creates a client with its own key prefix, so that its lock names don't collide with other
   * tests.
   */
  const newClient = (port = server.port, keyPrefix = `${clients.length}:`): Redis => {
    clients.push(new Redis({ host: '127.0.0.1', port, keyPrefix }).on('error', () => {}));
    return clients.at(-1)!;
  };
  beforeAll(async () => {
    server = await startRedis();
  });
  afterAll(async () => {
    for (const client of clients) client.disconnect();
    await server.stop();
  });

  describe.each([
    ['redlock', realRedlock, {}],
    ['the adapter', adapter, {}],
    ['the adapter in a change-over', adapter, { changeOver: true }],
  ])('%s', (_, library, options) => {
    const create = (client = newClient()) => new library.default([client], { ...TRY, ...options });

    test('acquiring a held lock throws the same errors as redlock', async () => {
      const redlock = create();
      const emitted: Error[] = [];
      redlock.on('error', (error) => emitted.push(error));
      const lock = await redlock.acquire(['/a/'], LONG_MS);
      expect(lock).toBeInstanceOf(library.Lock);
      expect(lock.expiration).toBeGreaterThan(Date.now());
      expect(lock.expiration).toBeLessThanOrEqual(Date.now() + LONG_MS * 0.99);
      const error = await redlock.acquire(['/a/'], LONG_MS).catch((thrown) => thrown);
      expect(error).toBeInstanceOf(library.ExecutionError);
      expect(emitted[0]).toBeInstanceOf(library.ResourceLockedError);
      expect([...(await error.attempts[0]).votesAgainst.values()]).toEqual([emitted[0]]);
      await lock.release();
      const next = await redlock.acquire(['/a/'], LONG_MS);
      await expect(lock.release()).rejects.toMatchObject(FAILED);
      await next.release();
    });

    test('a wait that gives up leaves none of its resources locked', async () => {
      const redlock = create();
      await redlock.acquire(['b'], LONG_MS);
      await expect(redlock.acquire(['a', 'b'], LONG_MS, { retryCount: 1 })).rejects.toMatchObject(
        FAILED,
      );
      await redlock.acquire(['a', 'a'], LONG_MS);
    });

    test("a call that waits for several resources doesn't hold any, so nested locks can proceed", async () => {
      const redlock = create();
      const order = await redlock.acquire(['order'], LONG_MS);
      const both = redlock.acquire(['order', 'stock'], LONG_MS, WAIT);
      await pause(200);
      const stock = await redlock.acquire(['stock'], LONG_MS, { retryCount: 10, retryDelay: 50 });
      await Promise.all([stock.release(), order.release()]);
      const extended = await (await both).extend(LONG_MS);
      await expect(redlock.acquire(['stock'], LONG_MS)).rejects.toMatchObject(FAILED);
      await extended.release();
      await redlock.acquire(['order', 'stock'], LONG_MS);
    });

    test("a release that isn't awaited still finishes before the next call, and before `quit`", async () => {
      const client = newClient();
      const redlock = create(client);
      let lock = await redlock.acquire(['a'], LONG_MS);
      for (let round = 0; round < 4; round++) {
        await (await redlock.acquire(['loads the scripts'], LONG_MS)).release();
        await pause(300);
        lock.release().catch(() => {});
        lock = await redlock.acquire(['a'], LONG_MS);
      }
      await pause(300);
      await Promise.all([lock.release(), redlock.quit()]);
      await create(newClient(server.port, client.options.keyPrefix)).acquire(['a'], LONG_MS);
    });

    test("errors have redlock's messages, and list one attempt for each retry", async () => {
      const redlock = create();
      const lock = await redlock.acquire(['a'], LONG_MS);
      expect(lock.attempts).toHaveLength(1);
      const error = await redlock
        .acquire(['a'], LONG_MS, { retryCount: 3, retryDelay: 20 })
        .catch((thrown) => thrown);
      expect(error.message).toBe(
        'The operation was unable to achieve a quorum during its retry window.',
      );
      expect(error.attempts).toHaveLength(4);
      expect([...(await error.attempts[3]).votesAgainst.values()]).toMatchObject([
        { message: 'The operation was applied to: 0 of the 1 requested resources.' },
      ]);
      await lock.release();
      await expect(lock.extend(LONG_MS)).rejects.toThrow('Cannot extend an already-expired lock.');
      await expect(redlock.acquire(['a'], 1.5)).rejects.toThrow(
        'Duration must be an integer value in milliseconds.',
      );
    });

    test('a duration can be as long as thousands of years, or as short as a millisecond', async () => {
      const redlock = create();
      const durationMs = Math.floor(Number.MAX_SAFE_INTEGER / 10);
      const lock = await (await redlock.acquire(['a'], durationMs)).extend(3 * durationMs);
      expect(lock.expiration).toBeGreaterThan(2 * durationMs);
      await expect(redlock.acquire(['a'], LONG_MS)).rejects.toMatchObject(FAILED);
      await lock.release();
      await redlock.acquire(['a'], 1);
    });

    test('a lock expires even if its process is still alive', async () => {
      const redlock = create();
      const lock = await redlock.acquire(['a'], 700);
      await redlock.acquire(['a'], LONG_MS, WAIT);
      expect(Date.now()).toBeGreaterThan(lock.expiration);
      await expect(lock.extend(LONG_MS)).rejects.toMatchObject(FAILED);
      await expect(lock.release()).rejects.toMatchObject(FAILED);
      await expect(redlock.acquire(['a'], LONG_MS)).rejects.toMatchObject(FAILED);
    });

    test('`extend` returns a new lock, and can lengthen or shorten the duration', async () => {
      const redlock = create();
      const first = await redlock.acquire(['a'], 1_000);
      const second = await first.extend(LONG_MS);
      expect([first.expiration, second.value, second.token]).toEqual([0, first.value, first.token]);
      await expect(first.extend(LONG_MS)).rejects.toMatchObject(FAILED);
      await pause(1_100);
      await expect(redlock.acquire(['a'], LONG_MS)).rejects.toMatchObject(FAILED);
      await second.extend(700);
      await redlock.acquire(['a'], LONG_MS, WAIT);
    });

    test('`using` renews the lock, and releases it whether the callback returns or throws', async () => {
      const redlock = create();
      const signal = await redlock.using(['a'], 1_200, async (given) => {
        await pause(1_400);
        await expect(redlock.acquire(['a'], LONG_MS)).rejects.toMatchObject(FAILED);
        return given;
      });
      expect(signal.aborted).toBe(false);
      await expect(redlock.using(['a'], LONG_MS, {}, () => Promise.reject('own'))).rejects.toBe(
        'own',
      );
      await redlock.acquire(['a'], LONG_MS);
    });

    test('after FLUSHALL, `using` aborts its signal and `release` fails', async () => {
      await using own = await startRedis();
      const client = newClient(own.port);
      const redlock = create(client);
      const lock = await redlock.acquire(['b'], LONG_MS);
      let seen: Error | undefined;
      const running = redlock.using(['a'], 1_000, async (signal) => {
        await client.flushall();
        await eventually(() => signal.aborted, 'the abort');
        seen = signal.error;
      });
      await expect(running).rejects.toMatchObject(FAILED);
      expect(seen).toMatchObject(FAILED);
      await expect(lock.release()).rejects.toMatchObject(FAILED);
    });

    test('rejects invalid durations, and calls after `quit`', async () => {
      const redlock = create();
      await expect(redlock.acquire(['a'], 1.5)).rejects.toThrow('integer');
      await expect(redlock.using(['a'], 550, async () => {})).rejects.toThrow(
        'automaticExtensionThreshold',
      );
      await redlock.quit();
      await expect(redlock.acquire(['a'], LONG_MS)).rejects.toMatchObject(FAILED);
    });
  });

  test('redlock and the adapter only exclude each other with `changeOver`', async () => {
    const client = newClient();
    const old = new realRedlock.default([client], TRY);
    const ours = new Redlock([client], { ...TRY, changeOver: true });
    const first = await old.acquire(['b'], LONG_MS);
    await expect(ours.acquire(['a', 'b'], LONG_MS)).rejects.toMatchObject(FAILED);
    expect(await client.exists('a')).toBe(0);
    await (await new Redlock([client], TRY).acquire(['b'], LONG_MS)).release();
    await first.extend(200);
    const second = await (await ours.acquire(['b'], 2_000, WAIT)).extend(LONG_MS);
    expect(await client.pttl('b')).toBeGreaterThan(2_000);
    await expect(old.acquire(['b'], LONG_MS)).rejects.toMatchObject(FAILED);
    await client.del('b');
    const third = await old.acquire(['b'], LONG_MS);
    await expect(second.extend(LONG_MS)).rejects.toMatchObject(FAILED);
    await expect(second.release()).rejects.toMatchObject(FAILED);
    await third.release();
  });

  test("a waiter keeps its place in the queue, even if it waits longer than its lock's duration", async () => {
    await using locks = await connect(newClient(server.port, 'queue:'));
    const first = await locks.acquire('a');
    const second = new Redlock([newClient(server.port, 'queue:')]).acquire(['a'], 700, WAIT);
    await pause(2_000);
    const third = locks.acquire('a');
    await pause(1_500);
    await first.release();
    expect((await second).token).toBeLessThan((await third).token);
  });

  test("a guard accepts the adapter's locks and `using` signals, and rejects an earlier holder", async () => {
    const client = newClient(server.port, '');
    const redlock = new Redlock([client]);
    const guard = await guardRedis(client);
    const lock = await redlock.acquire(['guarded'], LONG_MS);
    const text = String(lock);
    await guard.fence(lock);
    await guard.withFence(text, () => {}, { lock: 'guarded' });
    await lock.release();
    await redlock.using(['guarded', 'other'], LONG_MS, (signal) =>
      guard.withFence(signal, () => {}),
    );
    await expect(guard.withFence(lock, () => {})).rejects.toMatchObject({ code: 'lock-lost' });
    await expect(guard.withFence(text, () => {}, { lock: 'guarded' })).rejects.toMatchObject({
      code: 'stale-token',
    });
  });

  test("a disconnected holder's signal aborts before the next holder starts", async () => {
    await using proxy = await startProxy(server.port);
    const cutOff = new Redlock([newClient(proxy.port, 'cut:')], { changeOver: true });
    const running = cutOff.using(['a'], 1_000, async (signal) => {
      proxy.target = undefined;
      proxy.silence();
      await new Redlock([newClient(server.port, 'cut:')]).acquire(['a'], LONG_MS, WAIT);
      expect(signal.aborted).toBe(true);
    });
    await expect(running).rejects.toMatchObject(FAILED);
  });

  test('with `changeOver`, the adapter polls a held key no more often than redlock does', async () => {
    await new realRedlock.default([newClient(server.port, 'fair:')]).acquire(['a'], LONG_MS);
    const client = newClient(server.port, 'fair:');
    const requests = vi.spyOn(client, 'call');
    const redlock = new Redlock([client], { changeOver: true, retryCount: 4, retryJitter: 0 });
    await expect(redlock.acquire(['a'], LONG_MS)).rejects.toMatchObject(FAILED);
    // That's five attempts, plus one request to clean up.
    expect(requests.mock.calls.length).toBeLessThanOrEqual(6);
  });

  test("`extend` doesn't wait behind a burst of `acquire` calls", {
    concurrent: false,
  }, async () => {
    const redlock = new Redlock([newClient()], WAIT);
    const lock = await redlock.acquire(['held'], LONG_MS);
    const waiters = Array.from({ length: 40 }, () =>
      redlock.using(['held'], LONG_MS, async () => {}),
    );
    let taken = 0;
    const burst = Array.from({ length: 5_000 }, (_, i) =>
      redlock.acquire([`burst/${i}`], LONG_MS).then(() => taken++),
    );
    await burst[0];
    const extended = await lock.extend(LONG_MS);
    expect(taken).toBeLessThan(4_000);
    await Promise.all(burst);
    await extended.release();
    await Promise.all(waiters);
  });

  test('a burst of uncontended locks succeeds even if Redis has high latency', {
    concurrent: false,
  }, async () => {
    await using proxy = await startProxy(server.port, { delayMs: 15 });
    const redlock = new Redlock([newClient(proxy.port)]);
    await Promise.all(Array.from({ length: 3_000 }, (_, i) => redlock.acquire([`${i}`], LONG_MS)));
  });

  test("a call for several resources isn't starved by other calls for one of them", async () => {
    const redlock = new Redlock([newClient()], WAIT);
    let isOver = false;
    const workers = Array.from({ length: 4 }, async () => {
      while (!isOver) await redlock.using(['a'], LONG_MS, () => pause(30));
    });
    await pause(100);
    const both = await redlock.acquire(['a', 'b'], LONG_MS, { retryCount: 250 });
    await expect(redlock.acquire(['b'], LONG_MS, TRY)).rejects.toMatchObject(FAILED);
    isOver = true;
    await Promise.all([both.release(), ...workers]);
  }, 20_000);

  test("a waiting call for several resources doesn't deadlock with a nested lock on one of them", async () => {
    const redlock = new Redlock([newClient()], WAIT);
    const outer = await redlock.acquire(['a'], LONG_MS);
    const next = redlock.using(['a'], LONG_MS, async () => {});
    await pause(100);
    const both = redlock.using(['a', 'b'], LONG_MS, async () => {});
    await pause(200);
    await redlock.using(['b'], LONG_MS, { retryCount: 250 }, async () => {});
    await Promise.all([outer.release(), next, both]);
  }, 20_000);

  test('`changeOver` survives the Redis client briefly rejecting commands', async () => {
    const client = newClient();
    const redlock = new Redlock([client], { changeOver: true });
    const failOnce = () =>
      vi.spyOn(client, 'call').mockRejectedValueOnce(new Error("Stream isn't writeable"));
    failOnce();
    const lock = await redlock.acquire(['a'], LONG_MS);
    failOnce();
    const extended = await lock.extend(LONG_MS);
    failOnce();
    await extended.release();
  });

  test("a Redis server with an eviction policy isn't misreported as a held lock", async () => {
    await using cache = await startRedis();
    await cache.command('CONFIG', 'SET', 'maxmemory', '100mb');
    await cache.command('CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lru');
    await expect(new Redlock([newClient(cache.port)]).acquire(['a'], LONG_MS)).rejects.toThrow(
      'Set the policy to noeviction',
    );
  });

  test('a blocked event loop is not blamed on Redis', {
    concurrent: false,
    timeout: 20_000,
  }, async () => {
    const lock = await new Redlock([newClient()]).acquire(['a'], LONG_MS);
    const extending = lock.extend(LONG_MS);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5_200);
    await (await extending).release();
  });

  test('a call fails while Redis is unresponsive, and the next one succeeds', async () => {
    await using proxy = await startProxy(server.port);
    const redlock = new Redlock([newClient(proxy.port)], TRY);
    await redlock.acquire(['a'], LONG_MS);
    proxy.target = undefined;
    proxy.silence();
    await expect(redlock.acquire(['b'], LONG_MS)).rejects.toMatchObject({
      cause: { code: 'unavailable' },
    });
    proxy.target = server.port;
    proxy.cut();
    await redlock.acquire(['b'], LONG_MS, WAIT);
  }, 20_000);

  test("unreleased locks don't leak memory or sessions", {
    concurrent: false,
  }, async () => {
    const redlock = new Redlock([newClient()]);
    const sessions = new Set<unknown>();
    const take = async (_: unknown, i: number) => {
      const first = await redlock.acquire([`${i}`], DAY_MS);
      const lock = i % 2 ? await first.extend(DAY_MS) : first;
      sessions.add(lock.toJSON().sessionId);
      return new WeakRef(lock.lease);
    };
    const leases = await Promise.all(Array.from({ length: 100 }, take));
    await untilCollected(leases, 'the leases');
    expect(sessions.size).toBe(1);
  });

  test('a lock that shares an existing session still lasts for its full duration', async () => {
    const redlock = new Redlock([newClient()], WAIT);
    const check = async (_: unknown, i: number) => {
      await pause(i * 7);
      const beganMs = performance.now();
      await redlock.acquire([`${i}`], 900);
      await redlock.acquire([`${i}`], LONG_MS);
      expect(performance.now() - beganMs).toBeGreaterThanOrEqual(900);
    };
    await redlock.acquire(['connect'], LONG_MS);
    await Promise.all(Array.from({ length: 12 }, check));
  });

  test('acquiring and releasing a lock takes only a few Redis calls, even under contention', async () => {
    await using own = await startRedis();
    const client = newClient(own.port, '');
    const redlock = new Redlock([client], WAIT);
    const cycle = async (count: number) => {
      for (let i = 0; i < count; i++) await (await redlock.acquire(['a'], DAY_MS)).release();
    };
    await cycle(1);
    const before = await countScripts(client);
    await cycle(100);
    const between = await countScripts(client);
    expect(between - before).toBeLessThan(220);
    await Promise.all([cycle(25), cycle(25), cycle(25), cycle(25)]);
    expect((await countScripts(client)) - between).toBeLessThan(400);
    await redlock.quit();
    const fields = await newClient(own.port, '').hkeys('{holdfast}:data');
    expect(fields.filter((field) => /^[scq]/.test(field))).toEqual([]);
  });

  test("a force-released lock can't be released or extended, but the client's other locks can", async () => {
    const client = newClient();
    const redlock = new Redlock([client]);
    await using locks = await connect(client);
    const lists = [['a'], ['b'], ['c'], ['d', 'e']];
    const [a, b, c, d] = await Promise.all(lists.map((list) => redlock.acquire(list, LONG_MS)));
    for (const name of 'abe') await locks.forceRelease(name, { reason: 'test' });
    await expect(a!.release()).rejects.toMatchObject(FAILED);
    await expect(b!.extend(LONG_MS)).rejects.toMatchObject(FAILED);
    await expect(d!.release()).rejects.toMatchObject(FAILED);
    await (await c!.extend(LONG_MS)).release();
    expect((await locks.backend.queues({ prefix: '', limit: 9 })).items).toEqual([]);
  });

  test('after the backend starts a new epoch, `release` fails but still frees its own lock', async () => {
    const client = newClient();
    const redlock = new Redlock([client]);
    await using locks = await connect(client);
    const [a] = await Promise.all(['a', 'b'].map((name) => redlock.acquire([name], LONG_MS)));
    await locks.backend.beginEpoch({ after: (await locks.backend.status()).epoch, above: 0 });
    await expect(a!.release()).rejects.toMatchObject(FAILED);
    expect((await locks.backend.queues({ prefix: '', limit: 9 })).items).toMatchObject([
      { name: 'b' },
    ]);
  });

  test('a lock can be extended and released while Redis is full', async () => {
    await using own = await startRedis();
    const lock = await new Redlock([newClient(own.port)]).acquire(['a'], LONG_MS);
    await own.command('CONFIG', 'SET', 'maxmemory', '1');
    await (await lock.extend(LONG_MS)).release();
  });

  test("the keyPrefix isolates locks, but isn't part of their names", async () => {
    const take = (prefix: string) =>
      new Redlock([newClient(server.port, prefix)], TRY).acquire(['a'], LONG_MS);
    expect((await take('staging:')).lock).toBe('a');
    await take('production:');
    await expect(take('staging:')).rejects.toMatchObject(FAILED);
    await using locks = await connect(newClient(server.port, 'staging:'));
    expect(await locks.tryAcquire('a')).toBeUndefined();
  });

  test('the waiting period after Redis loses its data is reported as `unavailable`, not as a held lock', async () => {
    const redlock = new Redlock([newClient(server.port, '')], { backend: { prefix: 'lost' } });
    await redlock.acquire(['a'], LONG_MS);
    await server.command('DEL', '{lost}:data');
    for (const retryCount of [0, 1]) {
      await expect(redlock.acquire(['b'], LONG_MS, { retryCount })).rejects.toMatchObject({
        cause: { code: 'unavailable' },
      });
    }
  });

  test('after Redis loses its data, no lock is granted until the longest extended lock would have expired', async () => {
    const redlock = new Redlock([newClient(server.port, '')], {
      ...TRY,
      backend: { prefix: 'long' },
    });
    // A busy machine can need this long to connect, acquire, and extend.
    const firstMs = 4_000;
    await (await redlock.acquire(['a'], firstMs)).extend(LONG_MS);
    await server.command('DEL', '{long}:data');
    await expect(redlock.acquire(['a'], 500)).rejects.toMatchObject(FAILED);
    await pause(firstMs + 200);
    await expect(redlock.acquire(['a'], 500)).rejects.toMatchObject(FAILED);
  });

  test('uses the database that the client has selected', async () => {
    const client = newClient(server.port, '');
    client.on('ready', () => client.select(3));
    await new Redlock([client]).acquire(['selected'], LONG_MS);
    await using locks = await connect(`${server.url}/3`);
    expect(await locks.tryAcquire('selected')).toBeUndefined();
  });

  test('rejects multiple servers, and mistyped options', () => {
    expect(() => new Redlock([newClient(), newClient()])).toThrow('Independent Redis servers');
    expect(() => new Redlock([])).toThrow('at least one redis client');
    expect(() => new Redlock([newClient()], { changeover: true } as object)).toThrow(
      'Unknown option',
    );
  });
});
