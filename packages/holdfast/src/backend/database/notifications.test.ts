/**
 * Tests that waiters and change streams make progress without notifications, and stay idle when
 * nothing changes.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { countingPool, hasPostgres, startClient, usePostgres } from '#support/postgres-backend.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { clockWithoutTimeouts, eventually, within } from '#support/waiting.ts';
import { poolWithoutListen } from '#support/without-listen.ts';
import { ManualClock } from '../../base/clock.ts';
import { LockClient } from '../../client/client.ts';
import { open } from '../postgres/open.ts';

describe.skipIf(!hasPostgres)('on PostgreSQL', () => {
  const { servers } = usePostgres();

  test.each(['refused', 'ignored'] as const)(
    'a waiter finds out that it got the lock even if LISTEN is %s',
    async (fault) => {
      const { pool, hits } = poolWithoutListen(servers.direct.url, fault);
      const [holder, waiter] = [
        await startClient(servers.direct.url),
        await startClient(pool, { clock: clockWithoutTimeouts }),
      ];
      const grant = await holder.acquire('a', { ttl: '1m' });
      const waiting = waiter.withLock('a', () => {});
      await eventually(() => hits() > 0, 'the attempt to listen');
      await pause(50);
      await grant.release();
      await within(waiting, 'the handoff');
    },
  );

  test('a waiter that missed a notification checks once more before it times out, and gets its lock', async () => {
    const { pool } = poolWithoutListen(servers.direct.url, 'ignored');
    const clock = new ManualClock();
    const holder = await startClient(servers.direct.url);
    // The backend's clock is frozen, so it never polls.
    await using backend = await open(pool, { clock: new ManualClock() });
    await using waiter = new LockClient(backend, { clock, ttl: '1m' });
    const grant = await holder.acquire('c', { ttl: '1m' });
    const queued = Promise.withResolvers<unknown>();
    const waiting = waiter.withLock('c', () => {}, { waitTimeout: 600, onWait: queued.resolve });
    await within(queued.promise, 'the place in the queue');
    await grant.release();
    clock.advance(599);
    await within(waiting, 'the handoff');
  });

  test('views and holders still see changes if the server rejects LISTEN', async () => {
    const { pool, hits } = poolWithoutListen(servers.direct.url, 'refused');
    const [other, client] = [
      await startClient(servers.direct.url),
      await startClient(pool, { clock: clockWithoutTimeouts }),
    ];
    const grant = await client.acquire('b', { ttl: '1500ms' });
    const view = client.view('config/');
    await within(view.ready(), 'the first read');
    await other.cell('config/a').compareAndSet(0, 'x');
    await eventually(() => view.size === 1, 'the change');
    await other.forceRelease('b', { reason: 'a test' });
    await eventually(() => grant.lossReason === 'broken', 'the loss');
    expect(hits()).toBeLessThanOrEqual(3);
  });

  test('a change stream stays idle while other sessions expire', async () => {
    const { pool, queries } = countingPool(servers.direct.url);
    const other = await startClient(servers.direct.url);
    const by = { holder: 'test', host: 'here', pid: 1 };
    for (let i = 0; i < 100; i++)
      await other.backend.open({ ttlMs: 500 + 20 * i, life: 'ttl', by, namespace: '' });
    await (await startClient(pool)).view('idle/').ready();
    queries.length = 0;
    await pause(2_000);
    expect(queries.length).toBeLessThanOrEqual(8);
  });

  test('a connection that was dropped while the process was frozen is not used again', async () => {
    await using proxy = await startProxy(servers.direct.port);
    const clock = new ManualClock();
    await using backend = await open(`postgres://postgres@127.0.0.1:${proxy.port}/postgres`, {
      clock,
    });
    proxy.silence();
    clock.skip(25_000);
    await within(backend.status(), 'the response');
  });
});
