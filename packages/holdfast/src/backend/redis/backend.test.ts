/** Tests the Redis backend's costs, limits, and startup checks. */

import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { type Redis, startRedis } from '#support/servers/redis.ts';
import { connect, type LockClient } from '../../client/client.ts';

const times = <T>(count: number, make: (i: number) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length: count }, (_, i) => make(i)));

describe.skipIf(!installed('redis-server'))('the backend on Redis', () => {
  let server: Redis;
  let locks: LockClient;
  const join = (url = server.url, ttl = '60s') =>
    connect(url, { ttl, log() {}, backend: { acceptLoss: true } });
  beforeEach(async () => {
    server = await startRedis();
    locks = await join();
  });
  afterEach(() => locks.close().then(server.stop));

  async function count(command: string, work: () => Promise<unknown>): Promise<number> {
    await server.command('CONFIG', 'RESETSTAT');
    await work();
    const stats = String(await server.command('INFO', 'commandstats'));
    return Number(new RegExp(`cmdstat_${command}:calls=(\\d+)`).exec(stats)?.[1] ?? 0);
  }

  const sizes = () =>
    Promise.all([
      server.command('HLEN', '{holdfast}:data'),
      server.command('ZCARD', '{holdfast}:index'),
    ]);

  test("polls and wait reports don't get more expensive as the queue grows", async () => {
    await locks.acquire('a');
    const other = await join();
    await other.withLock('b', () => pause(500));
    times(2_000, () => other.acquire('a')).catch(() => {});
    await other.withLock('b', () => {});
    expect(await count('hget', () => pause(3_000))).toBeLessThan(500);
    await other.close();
  });

  test('acquiring and releasing an uncontended lock takes two calls', async () => {
    const grant = await locks.acquire('a');
    await pause(500);
    expect(await count('evalsha', () => locks.withLock('b', () => {}))).toBe(2);
    const others = await times(4, () => join());
    const next = Promise.any(others.map((other) => other.acquire('a')));
    await expect.poll(async () => (await locks.inspect('a')).waiters.length).toBe(4);
    expect(await count('publish', () => grant.release().then(() => next))).toBe(1);
    await Promise.all(others.map((other) => other.close()));
  });

  test('a client without locks stops sending commands after one TTL', async () => {
    await using brief = await join(server.url, '1s');
    await brief.withLock('a', () => {});
    await pause(1_200);
    expect(await count('evalsha', () => pause(1_000))).toBe(0);
  });

  test('a session with 5,000 locks is listed and cleaned up in small batches', async () => {
    const before = await sizes();
    const [grant] = await times(5_000, (i) => locks.acquire(`seats/${i}`));
    const page = await locks.backend.queues({ prefix: 'seats/', limit: 4_999 });
    expect([new Set(page.items.map(({ name }) => name)).size, page.hasMore]).toEqual([4_999, true]);
    const notices = locks.backend
      .notices(grant!.sessionId, AbortSignal.timeout(20_000))
      [Symbol.asyncIterator]();
    expect((await notices.next()).value).toHaveLength(5_000);
    await notices.return?.();
    expect(await count('evalsha', () => locks.backend.end(grant!.sessionId))).toBeGreaterThan(9);
    expect(await sizes()).toEqual(before);
  });

  test('a release unblocks all waiting readers, even if that takes more than one call', async () => {
    await using readers = await join();
    const writer = await locks.acquire('a');
    const all = times(2_000, () => readers.readWriteLock('a').acquire('read'));
    await expect
      .poll(async () => (await locks.inspect('a')).waiters.length, { timeout: 10_000 })
      .toBe(2_000);
    expect(await count('evalsha', () => writer.release().then(() => all))).toBeGreaterThan(3);
  });

  test('a change stream reloads if a change that it missed has been pruned', async () => {
    const put = (key: string) => locks.transact((tx) => tx.put(key, 'yes'));
    const changes = locks.backend
      .followRecords('r/', AbortSignal.timeout(20_000))
      [Symbol.asyncIterator]();
    await changes.next();
    for (let i = 0; i < 50; i++) await put('r/old');
    // The script adds `aheadMs` to the Redis server's clock.
    const skipMinute = `local meta = cmsgpack.unpack(redis.call('HGET', KEYS[1], 'meta'))
      meta.aheadMs = meta.aheadMs + 60001
      redis.call('HSET', KEYS[1], 'meta', cmsgpack.pack(meta))`;
    await server.command('EVAL', skipMinute, 1, '{holdfast}:data');
    for (let i = 0; i < 30; i++) await put('other');
    const fields = (await server.command('HKEYS', '{holdfast}:data')) as string[];
    expect(fields.filter((field) => /^l\d/.test(field))).toHaveLength(30);
    expect((await changes.next()).value).toMatchObject({
      isWhole: true,
      records: [{ key: 'r/old' }],
    });
    await changes.return?.();
  });

  test('a change stream gets a consistent snapshot across several pages, even after falling behind', async () => {
    const fill = (count: number) =>
      times(count / 100, (i) =>
        locks.transact((tx) => {
          for (let k = 0; k < 100; k++) tx.put(`r/m${i}-${k}`, '');
        }),
      );
    await fill(5_000);
    let isReading = true;
    const write = (n: number) =>
      locks.transact((tx) => void [tx.put('r/a', `${n}`), tx.put('r/z', `${n}`)]);
    await write(0);
    const writing = (async () => {
      for (let n = 1; isReading; n++) await write(n);
    })();
    for await (const { isWhole, records } of locks.backend.followRecords(
      'r/',
      new AbortController().signal,
    )) {
      const values = new Map(records.map(({ key, value }) => [key, value]));
      expect([isWhole, values.size, values.get('r/a')]).toEqual([
        true,
        isReading ? 5_002 : 10_102,
        values.get('r/z'),
      ]);
      if (!isReading) break;
      isReading = false;
      await writing;
      await fill(10_100);
    }
  });

  test('a holder keeps its lock when its connection stops responding', async () => {
    await using proxy = await startProxy(server.port);
    await using far = await join(`redis://127.0.0.1:${proxy.port}`, '3s');
    const grant = await far.acquire('a');
    proxy.silence();
    await pause(3_200);
    expect(grant.held).toBe(true);
  });

  test.for([
    ['SET', '{own}:data', 'x'],
    ['HSET', '{own}:data', 'a', 'b'],
    ['HSET', '{own}:data', 'format', '0'],
    ['ZADD', '{own}:index', '1', 'x'],
  ] as const)(
    "rejects another program's data and leaves it unchanged: %s %s %s",
    async ([command, key, ...words]) => {
      await server.command(command, key, ...words);
      const before = await server.command('DUMP', key);
      await expect(connect(`${server.url}?prefix=own`)).rejects.toMatchObject({
        code: 'unsupported',
        message: expect.stringContaining('a different prefix'),
      });
      expect([await server.command('KEYS', '{own}*'), await server.command('DUMP', key)]).toEqual([
        [key],
        before,
      ]);
    },
  );

  test('the ACL rules that the permission error suggests are sufficient', async () => {
    await server.command('ACL', 'SETUSER', 'app', 'on', '>secret', '+@connection');
    const url = `redis://app:secret@127.0.0.1:${server.port}`;
    const error = await join(url).catch((thrown) => thrown);
    expect(error.code).toBe('permission-denied');
    await server.command(
      'ACL',
      'SETUSER',
      'app',
      ...error.message.split('ACL rules: ')[1].split(' '),
    );
    await using app = await join(url);
    const grant = await locks.acquire('a');
    await app.acquire('a', { onWait: grant.release, waitTimeout: '4s' });
  });

  test.for([
    ['resetchannels', 'PUBLISH, SUBSCRIBE'],
    ['-subscribe', 'SUBSCRIBE'],
    ['-zrem', 'ZREM'],
    ['-ping', 'PING'],
    ['-wait', 'WAIT'],
    // The wording depends on the version of Redis.
    ['resetkeys ~*:data', 'to access (one of the keys|a key)'],
  ])('a user with %s is rejected at once', async ([rules, missing]) => {
    const words = `app on >secret ~* &* +@all ${rules}`.split(' ');
    await server.command('ACL', 'SETUSER', ...words);
    const url = `redis://app:secret@127.0.0.1:${server.port}?prefix=shop&replicas=1`;
    await expect(join(url)).rejects.toMatchObject({
      code: 'permission-denied',
      message: expect.stringMatching(`${missing}.*needs these ACL rules: ~{shop}:\\* &shop:\\* `),
    });
  });

  test('rejects a server that may evict keys, even without CONFIG', async () => {
    await server.command('ACL', 'SETUSER', ...'app on >secret ~* &* +@all -@admin'.split(' '));
    const joinWith = async (policy: string, bytes: string) => {
      await server.command('CONFIG', 'SET', 'maxmemory-policy', policy, 'maxmemory', bytes);
      await (await join(`redis://app:secret@127.0.0.1:${server.port}`)).close();
    };
    await expect(joinWith('allkeys-lru', '1gb')).rejects.toMatchObject({
      code: 'unsupported',
      message: expect.stringContaining('noeviction'),
    });
    await joinWith('allkeys-lru', '0');
    await joinWith('volatile-lru', '1gb');
  });

  test.for(['prefix=a}b', 'replicas=-1', 'acceptLoss=yes', 'backendId='])(
    '%s is rejected',
    async (query) => {
      await expect(connect(`${server.url}?${query}`)).rejects.toMatchObject({
        code: 'invalid-argument',
      });
    },
  );
});
