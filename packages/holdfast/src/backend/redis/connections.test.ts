/** Tests the backend's two connections when one fails, stops responding, or sits idle. */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';
import { Redis as IoRedis } from 'ioredis';
import { createClient } from 'redis';
import { describe, expect, type TestContext, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { startRedis } from '#support/servers/redis.ts';
import { eventually } from '#support/waiting.ts';
import { ManualClock } from '../../base/clock.ts';
import { Subscription } from '../database/subscriptions.ts';
import { RedisDatabase } from './database.ts';
import { createConnector } from './drivers/connector.ts';
import { parseSettings } from './open.ts';

const DRIVERS = {
  ioredis: (url: string) => new IoRedis(url, { lazyConnect: true }),
  'node-redis': (url: string) => createClient({ url }),
};

async function setUp({ onTestFinished }: TestContext, driver: keyof typeof DRIVERS = 'ioredis') {
  const server = await startRedis();
  const [proxy, admin] = [await startProxy(server.port), new IoRedis(server.url)];
  await admin.config('RESETSTAT');
  const clock = new ManualClock();
  const url = `redis://127.0.0.1:${proxy.port}`;
  const connector = await createConnector(DRIVERS[driver](url));
  const database = new RedisDatabase({ ...parseSettings(url), connector, clock, channel: 'test' });
  onTestFinished(async () => {
    database.close();
    admin.disconnect();
    await Promise.all([proxy.close(), server.stop()]);
  });
  const count = async (pattern: RegExp) => Number(pattern.exec(await admin.info('all'))?.[1] ?? 0);
  return {
    proxy,
    admin,
    clock,
    database,
    countPings: () => count(/cmdstat_ping:calls=(\d+)/),
    countConnections: () => count(/total_connections_received:(\d+)/),
    countOpen: () => count(/connected_clients:(\d+)/),
    subscribe() {
      const subscription = new Subscription(clock);
      database.subscriptions.add({ kind: 'holders', topic: 'a' }, subscription);
      return subscription;
    },
    /** Gives Redis time to respond between steps. */
    async passSeconds(seconds: number) {
      for (let i = 0; i < seconds; i++) {
        clock.advance(1_000);
        await pause(100);
      }
    },
  };
}

describe.skipIf(!installed('redis-server')).concurrent('the connections to Redis', () => {
  test('the main connection survives when Redis rejects the subscriber connection', async (context) => {
    const { admin, database, countConnections } = await setUp(context);
    await database.call('status', {});
    await admin.config('SET', 'maxclients', 2);
    const before = await countConnections();
    await expect(database.listen()).rejects.toMatchObject({ code: 'unavailable' });
    await database.call('status', {});
    expect(await countConnections()).toBe(before);
    await admin.config('SET', 'maxclients', 3);
    await database.listen();
  });

  test("the subscriber doesn't take the server's last available connection", async (context) => {
    const { admin, database } = await setUp(context);
    await admin.config('SET', 'maxclients', 2);
    await expect(database.listen()).rejects.toMatchObject({ code: 'unavailable' });
    await database.call('status', {});
  });

  test('connecting times out if a client never becomes ready', async (context) => {
    const mute = createServer((socket) => socket.resume()).listen(0, '127.0.0.1');
    await once(mute, 'listening');
    const client = new IoRedis((mute.address() as AddressInfo).port, '127.0.0.1');
    context.onTestFinished(() => {
      client.disconnect();
      mute.close();
    });
    const clock = new ManualClock();
    const connecting = createConnector(client, clock);
    clock.advance(10_000);
    await expect(connecting).rejects.toThrow("wasn't ready after");
  }, 5_000);

  test('each connection survives when the other one is killed', async (context) => {
    const { admin, database, subscribe, countConnections } = await setUp(context);
    await Promise.all([database.call('status', {}), database.listen()]);
    const [subscription, before] = [subscribe(), await countConnections()];
    await admin.client('KILL', 'TYPE', 'PUBSUB');
    await eventually(() => subscription.take().includes('stale'), 'the news of the loss');
    await database.call('status', {});
    expect(await countConnections()).toBe(before);

    const listening = database.listen();
    await listening;
    await admin.client('KILL', 'TYPE', 'NORMAL');
    await database.call('status', {}).catch(() => {});
    expect(database.listen()).toBe(listening);
  });

  test.for(['ioredis', 'node-redis'] as const)(
    'both connections stay open while a stream needs them, and are replaced if they stop responding: %s',
    async (driver, context) => {
      const { proxy, database, subscribe, passSeconds, countPings } = await setUp(context, driver);
      const listening = database.listen();
      await Promise.all([database.call('status', {}), listening]);
      const subscription = subscribe();
      await passSeconds(12);
      expect(database.listen()).toBe(listening);
      expect(await countPings()).toBeGreaterThan(4);
      subscription.take();
      proxy.silence();
      await passSeconds(8);
      expect(subscription.take()).toContain('stale');
      await Promise.all([database.call('status', {}), database.listen()]);
    },
  );

  test('both connections close without a ping when no stream needs them', async (context) => {
    const { database, passSeconds, countPings, countOpen } = await setUp(context);
    await Promise.all([database.call('status', {}), database.listen()]);
    await passSeconds(10);
    await eventually(async () => (await countOpen()) === 1, 'the end of both');
    expect(await countPings()).toBe(0);
  });

  test('neither connection is reused after the process was frozen', async (context) => {
    const { proxy, clock, database, subscribe } = await setUp(context);
    const listening = database.listen();
    await Promise.all([database.call('status', {}), listening]);
    subscribe();
    proxy.silence();
    // Move the clock forward without firing any timers, as if the process had been frozen.
    clock.now = () => 25_000;
    expect(database.listen()).not.toBe(listening);
    await database.listen();
    await database.call('status', {}, { signal: AbortSignal.timeout(5_000) });
  });

  test('the subscriber follows the main connection to another server', async (context) => {
    const { proxy, admin, database } = await setUp(context);
    await using next = await startRedis();
    await Promise.all([database.call('status', {}), database.listen()]);
    proxy.target = next.port;
    await admin.client('KILL', 'TYPE', 'NORMAL');
    await database.call('status', {}).catch(() => database.call('status', {}));
    await database.listen();
    expect(await next.command('PUBSUB', 'CHANNELS')).toEqual(['test']);
  });
});
