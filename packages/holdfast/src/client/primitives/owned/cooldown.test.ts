/** Tests cooldowns while the backend is slow or unreachable. */

import { expect, it } from 'vitest';
import { statsOf } from '#support/client-stats.ts';
import { setUp, TTL_MS } from '#support/clients.ts';
import type { Rule, Verdict } from '../../../testing/verdicts.ts';
import { delayResponse, dropRequest, dropResponse, onMethod } from '../../../testing/verdicts.ts';

/**
 * Drops every request once a lock request is moved to another session. `first` decides what happens
 * to the move itself.
 */
function cutAtMove(first: Verdict = dropRequest()): Rule {
  let isCut = false;
  return (call) => {
    if (isCut) return dropRequest();
    isCut = call.method === 'apply' && call.request.operations.some(({ type }) => type === 'move');
    return isCut ? first : undefined;
  };
}

it("a cooldown call that loses its connection fails when it's aborted, or after a few seconds", async () => {
  const { locks, link, pass, finish } = await setUp({ ttl: '10m' });
  link.inject(cutAtMove());
  const caller = new AbortController();
  const [aborted, unlimited] = [
    locks.cooldown('a', '1h', { signal: caller.signal }),
    locks.cooldown('b', '1h'),
  ];
  await pass(1_000);
  caller.abort();
  await expect(finish(aborted, 75)).rejects.toMatchObject({
    code: 'cancelled',
    outcome: 'unknown',
  });
  await expect(finish(unlimited, 5_000)).rejects.toMatchObject({
    code: 'unavailable',
    outcome: 'unknown',
  });
});

it('a cooldown can be shorter than a second, and even shorter than a round trip', async () => {
  const { locks, other, link, clock, finish } = await setUp();
  expect(await locks.cooldown('a', '500ms')).toBe(true);
  await finish(other.acquire('a'));
  expect(clock.now()).toBe(500);
  link.inject(onMethod('open', delayResponse(200)));
  expect(await finish(locks.cooldown('b', '20ms'))).toBe(true);
});

it("a cooldown still takes effect if the backend's response to opening its session is lost", async () => {
  const { locks, other, link, pass, finish } = await setUp();
  const loss = link.inject(onMethod('open', dropResponse(), 2));
  expect(await finish(locks.cooldown('a', '1h'))).toBe(true);
  await pass(3 * TTL_MS);
  expect([loss.hits, statsOf(locks).sessions, await other.tryAcquire('a')]).toEqual([
    1,
    0,
    undefined,
  ]);
});

it('a pending cooldown call fails when the client closes', async () => {
  const { locks, link, pass, finish } = await setUp();
  link.inject(cutAtMove());
  const starting = locks.cooldown('a', '1h');
  await pass(1_000);
  void locks.close();
  await expect(finish(starting, 2_000)).rejects.toMatchObject({
    code: 'session-lost',
    outcome: 'unknown',
  });
});

it("a cooldown call that fails during a long outage doesn't leave its lock held", async () => {
  const { locks, other, link, pass, finish } = await setUp();
  const outage = link.inject(cutAtMove(dropResponse()));
  await expect(finish(locks.cooldown('a', '1h'))).rejects.toMatchObject({ outcome: 'unknown' });
  await pass(3 * TTL_MS);
  expect(await other.tryAcquire('a')).toBeUndefined();
  outage.uninstall();
  await finish(other.acquire('a'), 2_000);
});

it('a cooldown can be ended early by releasing it as an owned lock', async () => {
  const { locks, other } = await setUp();
  await locks.cooldown('a', '1h');
  expect(await other.ownedLocks.release('a', { owner: 'cooldown' })).toBe(true);
  expect(await locks.cooldown('a', '1h')).toBe(true);
});

it('a rejected cooldown leaves the lock free', async () => {
  const { locks, queues } = await setUp();
  await expect(locks.cooldown('a', '1h', { lockDelay: '10s' } as never)).rejects.toMatchObject({
    code: 'invalid-argument',
  });
  await expect(locks.cooldown('a', '0s')).rejects.toMatchObject({ code: 'invalid-argument' });
  expect(await queues()).toEqual([]);
});
