/** Tests when sessions are opened and closed. */

import { describe, expect, it, vi } from 'vitest';
import { statsOf } from '#support/client-stats.ts';
import { beginEpoch, setUp, TTL_MS } from '#support/clients.ts';
import { trackSettlement } from '../../../../../test/suites/primitives/world.ts';
import { delay, dropRequest, failWith, onMethod } from '../../testing/verdicts.ts';

it('a client without locks stops sending requests after one TTL, and can still acquire locks later', async () => {
  const { locks, link, pass, logged } = await setUp();
  await locks.withLock('a', () => pass(3 * TTL_MS));
  await pass(TTL_MS);
  const onCall = vi.fn();
  link.inject(onCall);
  await pass(10 * TTL_MS);
  expect([onCall.mock.calls, statsOf(locks).sessions, logged]).toEqual([[], 0, []]);
  expect(await locks.tryAcquire('a')).toBeDefined();
});

it('a client has one session per TTL, and closes idle sessions if there are too many', async () => {
  const { locks } = await setUp();
  const held = await locks.acquire('held', { ttl: 5_000 });
  const waiting = locks.acquire('held', { ttl: 5_001 });
  for (let i = 2; i < 50; i++) await locks.withLock('x', () => {}, { ttl: 5_000 + i });
  expect(statsOf(locks).sessions).toBeLessThanOrEqual(10);
  expect(held.held).toBe(true);
  await held.release();
  expect((await waiting).session.ttlMs).toBe(5_001);
});

it("a session that can't be opened doesn't affect the client's other sessions", async () => {
  const { locks, link, pass, finish } = await setUp();
  const grant = await locks.acquire('x');
  const outage = link.inject(onMethod('open', dropRequest()));
  await expect(
    finish(locks.acquire('y', { lockDelay: '10s', waitTimeout: '15s' })),
  ).rejects.toMatchObject({ code: 'unavailable' });
  const { hits } = outage;
  await pass(TTL_MS);
  expect([grant.held, outage.hits]).toEqual([true, hits]);
});

it("a lock that's lost because its renewals failed reports the last renewal's error", async () => {
  const { locks, link, pass, logged } = await setUp();
  const { signal, session } = await locks.acquire('x');
  link.inject(onMethod('renew', failWith('permission-denied')));
  await pass(TTL_MS);
  const explained = {
    message: expect.stringMatching(/renewal in time: injected: permission-denied$/),
    cause: { code: 'permission-denied' },
  };
  expect(signal.reason).toMatchObject({ code: 'lock-lost', ...explained });
  expect(session.signal.reason).toMatchObject({ code: 'session-lost', ...explained });
  expect(JSON.stringify(logged)).toContain('injected: permission-denied');
});

it("a lost lock doesn't blame a failed renewal if a later one was confirmed", async () => {
  const { locks, link, pass } = await setUp();
  const { signal } = await locks.acquire('x');
  link.inject(onMethod('renew', failWith('permission-denied'), 1));
  await pass(TTL_MS);
  link.inject(onMethod('renew', dropRequest(10 * TTL_MS)));
  await pass(TTL_MS);
  expect(signal.reason.cause).toMatchObject({ code: 'unavailable' });
});

it('`close` ends the session even if its first request is lost', async () => {
  const { locks, link, finish, queues } = await setUp();
  await locks.acquire('x');
  link.inject(onMethod('end', dropRequest(), 1));
  await finish(locks.close());
  expect(await queues()).toEqual([]);
});

it('in a new epoch, a holder has time to stop before its lock is free', async () => {
  const { locks, other, backend, pass, finish } = await setUp();
  const grant = await locks.acquire('x');
  await beginEpoch(backend);
  await pass(TTL_MS / 2);
  expect([grant.lossReason, await other.tryAcquire('x')]).toEqual(['revoked', undefined]);
  await finish(other.acquire('x'), TTL_MS / 2);
});

describe('a session that the client has lost but the backend still has, as after a backend restart,', () => {
  it("doesn't block its own client from acquiring the lock again", async () => {
    const { locks, link, clock, finish } = await setUp({ isBackendTimeStopped: true });
    const { signal } = await locks.acquire('x');
    link.inject(onMethod('end', delay(50)));
    clock.skip(TTL_MS);
    expect(await finish(locks.tryAcquire('x'))).toBeDefined();
    expect(signal.aborted).toBe(true);
  });

  it('keeps its locks until the TTL has passed, so that its callbacks have time to stop', async () => {
    const { locks, other, clock, finish } = await setUp({ isBackendTimeStopped: true });
    const grant = await locks.acquire('x');
    clock.skip(TTL_MS - 100);
    expect([grant.held, await locks.tryAcquire('x')]).toEqual([false, undefined]);
    await finish(other.acquire('x'), 100);
  });
});

it.each(['is lost', 'closes', 'is lost and closes'])(
  'a lock-delay runs its full time if the holder %s',
  async (what) => {
    const { locks, other, clock, finish } = await setUp();
    const grant = await locks.acquire('x', { lockDelay: '30s' });
    if (what.includes('lost')) clock.skip(TTL_MS);
    if (what.includes('closes')) await locks.close();
    await grant.release();
    await finish(other.acquire('x'));
    expect(clock.now()).toBe(TTL_MS + 30_000);
  },
);

it("closing a client that's only waiting doesn't trigger the lock delay", async () => {
  const { locks, other, pass, queues } = await setUp();
  await other.acquire('x');
  trackSettlement(locks.acquire('x', { lockDelay: '30s' }));
  await pass();
  await locks.close();
  expect(await queues()).toMatchObject([{ waiters: [] }]);
});

it('a lost session ends as soon as its last grant is released', async () => {
  const { locks, other, backend, pass } = await setUp();
  const [first, last] = [await locks.acquire('x'), await locks.acquire('y')];
  await beginEpoch(backend);
  await pass(TTL_MS / 2);
  await first.release();
  await pass();
  expect([last.held, await other.tryAcquire('y')]).toEqual([false, undefined]);
  await last.release();
  await pass();
  expect(await other.tryAcquire('y')).toBeDefined();
});
