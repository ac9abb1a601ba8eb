/** Tests what happens when a lock is released or lost. */
import { expect, it, vi } from 'vitest';
import { GRANTS, NEVER_ARRIVES, setUp } from '#support/clients.ts';
import { trackSettlement } from '../../../../test/suites/primitives/world.ts';
import { onMethod } from '../testing/verdicts.ts';

it("a listener that throws doesn't stop a lost session's other grants from ending", async () => {
  const { locks, backend, pass, logged } = await setUp();
  const [first, { signal }] = [await locks.acquire('a'), await locks.acquire('b')];
  first.onEnd(() => {
    throw new Error('broken');
  });
  await backend.end(first.sessionId);
  await pass();
  expect(signal.reason).toMatchObject({ code: 'lock-lost', details: { reason: 'revoked' } });
  expect(logged).toContain('A listener on the grant threw an error: Error: broken');
});

it('a holder is told why its lock was forcibly released', async () => {
  const { locks, other, pass, queues } = await setUp();
  const grant = await locks.acquire(['a', 'b']);
  await other.forceRelease('a', { reason: 'a jam' });
  await pass();
  expect(grant.ensureHeld).toThrow('a jam');
  expect([await queues(), grant.session.isIdle]).toEqual([[], true]);
});

it("`withLock` fails with `lock-lost` if the process is paused past the lock's deadline", async () => {
  const { locks, clock } = await setUp();
  await expect(locks.withLock('a', () => clock.skip(15_000))).rejects.toMatchObject({
    code: 'lock-lost',
    outcome: 'unknown',
    message: expect.stringContaining(
      'event loop was blocked, or while the process or machine was suspended',
    ),
    details: { reason: 'suspended' },
  });
});

it.each(GRANTS)(
  'releasing %s without a response resolves after 2 s, and the session keeps retrying',
  async (_, take) => {
    const { locks, link, pass, queues } = await setUp({ ttl: '1m' });
    const grant = await take(locks);
    const outage = link.inject(onMethod('apply', NEVER_ARRIVES));
    const releasing = trackSettlement(grant.release());
    await pass(1_999);
    expect(releasing.settled).toBe(false);
    await pass(1);
    expect(releasing).toMatchObject({ settled: true, error: undefined });
    outage.uninstall();
    await pass(5_000);
    expect([await queues(), grant.session.alive]).toEqual([[], true]);
  },
);

it.each(GRANTS)(
  '%s is freed along with its session if the backend rejects the release',
  async (_, take) => {
    const { locks, link, pass, queues } = await setUp();
    const grant = await take(locks);
    link.apply = async () => [
      { type: 'rejected', code: 'permission-denied', message: 'no longer yours' },
    ];
    await grant.release();
    await pass();
    expect([await queues(), grant.session.alive]).toEqual([[], false]);
  },
);

it('a grant that is acquired while the client closes is lost', async () => {
  let grants = 0;
  // Each run closes the client one microtask later, to cover every step of `acquire`.
  for (let microtasks = 0; microtasks < 40; microtasks++) {
    const { locks, backend, link } = await setUp();
    const closeSoon = async (): Promise<void> => {
      for (let i = 0; i < microtasks; i++) await Promise.resolve();
      void locks.close();
    };
    link.apply = (batch) => backend.apply(batch).finally(() => void closeSoon());
    const grant = await locks.acquire('x').catch(() => undefined);
    await locks.close();
    if (!grant) continue;
    grants++;
    expect([grant.held, grant.signal.aborted]).toEqual([false, true]);
  }
  expect(grants).toBeGreaterThan(0);
});

it("`grant.wanted` resolves when someone starts waiting for any of the grant's locks", async () => {
  const { locks, other, link, pass, finish } = await setUp();
  const [follow, read] = [vi.spyOn(link, 'followHolders'), vi.spyOn(link, 'queues')];
  const grant = await locks.acquire(['a', 'b']);
  await pass(60_000);
  expect(follow).not.toHaveBeenCalled();
  const wanted = grant.wanted();
  const call = trackSettlement(wanted);
  await other.tryAcquire('b');
  await pass(60_000);
  expect([call.settled, read.mock.calls.length]).toEqual([false, 2]);
  const next = other.withLock('b', () => {});
  expect(await finish(wanted, 0)).toBe(true);
  expect(await finish(grant.wanted(), 0), 'a waiter that came before the call').toBe(true);
  expect(follow.mock.calls.filter(([, signal]) => !signal.aborted)).toEqual([]);
  await finish(Promise.all([grant.release(), next]));
});

it('`grant.wanted` resolves with false when the grant ends or the client closes', async () => {
  const { locks, finish } = await setUp();
  const [a, b] = [await locks.acquire('a'), await locks.acquire('b')];
  const [released, closed] = [a.wanted(), b.wanted()];
  await a.release();
  expect([await released, await a.wanted()]).toEqual([false, false]);
  await finish(locks.close());
  expect(await closed).toBe(false);
});

it("a listener that's added after the grant has ended is called immediately", async () => {
  const { locks } = await setUp();
  const grant = await locks.acquire('a');
  await grant.release();
  const listener = vi.fn();
  grant.onEnd(listener);
  expect(listener).toHaveBeenCalledOnce();
});
