/** Tests acquiring a lock when the backend is slow, is unresponsive, or has lost the session. */
import { describe, expect, it } from 'vitest';
import {
  beginEpoch,
  EXCLUSIVE,
  GRANTS,
  LOCKS,
  NEVER_ANSWERED,
  NEVER_ARRIVES,
  setUp,
  TTL_MS,
} from '#support/clients.ts';
import { trackSettlement } from '../../../../test/suites/primitives/world.ts';
import { HoldfastError } from '../model/errors.ts';
import { delay, delayResponse, failWith, onMethod } from '../testing/verdicts.ts';

describe.each(GRANTS)('a call for %s', (_, take) => {
  it("leaves no lock request behind, no matter when it's aborted", async () => {
    const { locks, link, pass, finish, queues } = await setUp();
    link.inject(onMethod('apply', delay(2, delayResponse(2))));
    const ends = new Set<string>();
    for (let ms = -1; ms < 7; ms++) {
      const caller = new AbortController();
      const call = take(locks, { signal: caller.signal }).then(
        (grant) => grant.release().then(() => 'held'),
        ({ outcome }) => outcome,
      );
      if (ms >= 0) await pass(ms);
      caller.abort();
      ends.add(await finish(call));
      expect(await queues()).toEqual([]);
    }
    expect(ends).toEqual(new Set(['rejected', 'held']));
  });

  it("withdraws its lock request later if it's aborted during an outage", async () => {
    const { locks, link, pass, finish, queues } = await setUp();
    const kept = await locks.acquire('kept');
    const outage = link.inject(onMethod('apply', NEVER_ANSWERED));
    const caller = new AbortController();
    const call = take(locks, { signal: caller.signal });
    await pass();
    caller.abort();
    await expect(finish(call, 75)).rejects.toMatchObject({ code: 'cancelled', outcome: 'unknown' });
    outage.uninstall();
    await pass(TTL_MS / 2);
    expect([await queues(), kept.held]).toMatchObject([[{ name: 'kept' }], true]);
  });

  it("doesn't grant the lock if the response arrives after the deadline", async () => {
    const { locks, backend, link, clock, finish } = await setUp();
    link.inject(onMethod('open', NEVER_ARRIVES));
    link.apply = (batch) => backend.apply(batch).finally(() => clock.skip(0.97 * TTL_MS));
    await expect(finish(take(locks, { waitTimeout: '30s' }))).rejects.toMatchObject({
      code: 'unavailable',
      outcome: 'unknown',
    });
  });

  it('leaves no lock request behind if the backend applied it but returned a permanent error', async () => {
    const { locks, backend, link, pass, finish, queues } = await setUp();
    const reset = new HoldfastError('internal', 'the stream was reset', { outcome: 'unknown' });
    link.apply = (batch) => backend.apply(batch).then(() => Promise.reject(reset));
    await expect(finish(take(locks))).rejects.toBe(reset);
    await pass();
    expect(await queues()).toEqual([]);
  });
});

describe.each(EXCLUSIVE)('on a slow connection, %s', (_, take) => {
  it('that is held fails with `not-acquired`, not as an outage', async () => {
    const { locks, other, link, finish } = await setUp();
    await take(other);
    link.inject(() => delayResponse(100));
    await expect(finish(take(locks, { waitTimeout: 600 }), 675)).rejects.toMatchObject({
      code: 'not-acquired',
    });
  });

  it('that is free times out with `unavailable`, not `not-acquired`', async () => {
    const { locks, link, finish } = await setUp();
    link.inject(() => delayResponse(30));
    await expect(finish(take(locks, { waitTimeout: 1 }))).rejects.toMatchObject({
      code: 'unavailable',
    });
  });

  it('is acquired with `waitTimeout: 0` only if it is free', async () => {
    const { locks, link, finish } = await setUp();
    link.inject(() => delayResponse(30));
    expect((await finish(take(locks, { waitTimeout: 0 }))).held).toBe(true);
    await expect(finish(take(locks, { waitTimeout: 0 }), 100)).rejects.toMatchObject({
      code: 'not-acquired',
      details: { holder: 'locks' },
    });
  });
});

it.each(LOCKS)(
  'a signal that times out ends the wait for %s the same way as `waitTimeout`',
  async (_, take) => {
    const { locks, other } = await setUp();
    await take(other);
    const caller = new AbortController();
    const onWait = (): void => caller.abort(new DOMException('late', 'TimeoutError'));
    await expect(take(locks, { signal: caller.signal, onWait })).rejects.toMatchObject({
      code: 'not-acquired',
      outcome: 'rejected',
      details: { holder: 'other' },
    });
  },
);

it("`tryAcquire` doesn't mistake an unresponsive backend for a held lock", async () => {
  const { locks, other, link, finish } = await setUp();
  await other.acquire('taken');
  link.inject(onMethod('apply', NEVER_ARRIVES));
  expect(await finish(locks.tryAcquire('taken'), 2_075)).toBeUndefined();
  await expect(finish(locks.tryAcquire('free'), 2_075)).rejects.toMatchObject({
    code: 'unavailable',
  });
});

it("a waiter fails if the backend doesn't allow it to subscribe to notifications", async () => {
  const { locks, other, link, pass, finish, queues } = await setUp();
  await other.acquire('a');
  link.inject(onMethod('notices', failWith('permission-denied')));
  await expect(finish(locks.acquire('a'))).rejects.toMatchObject({ code: 'permission-denied' });
  await pass();
  expect(await queues()).toMatchObject([{ waiters: [] }]);
});

it.each(['unavailable', 'epoch-regressed'] as const)(
  'after %s, a waiter backs off and then finds out that it got the lock',
  async (code) => {
    const { locks, other, link, pass, finish } = await setUp();
    const held = await other.acquire('a');
    const outage = link.inject(onMethod('notices', failWith(code)));
    const waiting = locks.acquire('a');
    await pass();
    await held.release();
    expect(outage.hits).toBe(1);
    outage.uninstall();
    expect((await finish(waiting)).token).toBeGreaterThan(held.token);
  },
);

it.each(['its session has ended', 'a new epoch has started'])(
  'a waiter rejoins the queue after %s',
  async (what) => {
    const { locks, other, backend, pass, finish, queues } = await setUp();
    const held = await other.acquire('a');
    const losses: unknown[] = [];
    const waiting = locks.acquire('a', { onWait: ({ lost }) => lost && losses.push(lost) });
    await pass();
    const first = (await queues())[0]!.waiters[0]!;
    await (what === 'its session has ended' ? backend.end(first.session) : beginEpoch(backend));
    await held.release();
    expect((await finish(waiting)).token).toBeGreaterThan(first.token);
    expect(losses).toHaveLength(1);
  },
);

it('a request for several locks fails immediately if one is forcibly released while it waits', async () => {
  const { locks, other, pass, queues } = await setUp();
  await other.acquire('y');
  const waiting = trackSettlement(locks.acquire(['x', 'y']));
  await pass();
  await other.forceRelease('x', { reason: 'a test' });
  await pass();
  expect(waiting.error).toMatchObject({
    code: 'lock-lost',
    message: '"x", "y": forced release by other: a test',
  });
  expect(await queues()).toMatchObject([{ name: 'y', waiters: [] }]);
});

it("doesn't grant a lock that was forcibly released before the response arrived", async () => {
  const { locks, other, link, pass, finish } = await setUp();
  const kept = await locks.acquire('kept');
  link.inject(onMethod('apply', delayResponse(50)));
  const acquiring = locks.acquire('a');
  await pass();
  await other.forceRelease('a', { reason: 'a test' });
  await expect(finish(acquiring)).rejects.toMatchObject({
    code: 'lock-lost',
    details: { reason: 'broken' },
  });
  expect(kept.held).toBe(true);
});

it('a request for an uncontended lock waits behind an earlier request for several locks that includes it', async () => {
  const { locks, other, pass } = await setUp();
  await locks.acquire('a');
  const both = trackSettlement(other.acquire(['a', 'b'], { waitTimeout: '1s' }));
  await pass();
  const inner = trackSettlement(locks.acquire('b'));
  await pass(999);
  expect(inner.settled).toBe(false);
  await pass(1);
  expect([both.error, inner.value?.held]).toMatchObject([{ code: 'not-acquired' }, true]);
});

it('a call that holds a semaphore permit can wait for another permit, unless it already holds all of them', async () => {
  const { locks, pass } = await setUp();
  const semaphore = locks.semaphore('x', 2);
  const [first, within] = [await semaphore.acquire(), await semaphore.acquire()];
  const second = semaphore.acquire({ within });
  await pass();
  await first.release();
  await expect(semaphore.acquire({ within: await second })).rejects.toMatchObject({
    code: 'deadlock',
  });
});
