/** When sessions begin and end. */
import { describe, expect, it, vi } from 'vitest';
import { trackSettlement } from '../../../../../test/suites/recipes/world.ts';
import { beginHistory, setUp, TTL_MS } from '../../../../../test/support/clients.ts';
import { delay, dropRequest, onMethod } from '../../testing/verdicts.ts';

it('a client that holds nothing sends nothing after one TTL, and can go on', async () => {
  const { hf, link, pass, logged } = await setUp();
  await hf.lock('a').run(() => pass(3 * TTL_MS));
  await pass(TTL_MS);
  const onCall = vi.fn();
  link.inject(onCall);
  await pass(10 * TTL_MS);
  expect([onCall.mock.calls, hf.stats().sessions, logged]).toEqual([[], 0, []]);
  expect(await hf.lock('a').tryAcquire()).toBeDefined();
});

it('a client has one session for each TTL, and ends idle ones if there are many', async () => {
  const { hf } = await setUp();
  const held = await hf.lock('held').acquire({ ttl: 5_000 });
  const waiting = hf.lock('held').acquire({ ttl: 5_001 });
  for (let i = 2; i < 50; i++) await hf.lock('x').run(() => {}, { ttl: 5_000 + i });
  expect(hf.stats().sessions).toBeLessThanOrEqual(10);
  expect(held.held).toBe(true);
  await held.release();
  expect((await waiting).session.ttlMs).toBe(5_001);
});

it('a session that cannot be opened does not affect others, and is given up with its last caller', async () => {
  const { hf, link, pass, finish } = await setUp();
  const grant = await hf.lock('x').acquire();
  const outage = link.inject(onMethod('open', dropRequest()));
  await expect(
    finish(hf.lock('y', { lockDelay: '10s' }).acquire({ wait: '15s' })),
  ).rejects.toMatchObject({ code: 'unavailable' });
  const { hits } = outage;
  await pass(TTL_MS);
  expect([grant.held, outage.hits]).toEqual([true, hits]);
});

it('`close` ends the session although the first request is lost', async () => {
  const { hf, link, finish, queues } = await setUp();
  await hf.lock('x').acquire();
  link.inject(onMethod('end', dropRequest(), 1));
  await finish(hf.close());
  expect(await queues()).toEqual([]);
});

it('in a new history, a holder has time to stop before its lock is free', async () => {
  const { hf, other, engine, pass, finish } = await setUp();
  const grant = await hf.lock('x').acquire();
  await beginHistory(engine);
  await pass(TTL_MS / 2);
  expect([grant.lossReason, await other.lock('x').tryAcquire()]).toEqual(['revoked', undefined]);
  await finish(other.lock('x').acquire(), TTL_MS / 2);
});

describe('a lost session that the engine keeps, as after its restart,', () => {
  it('does not keep its client from the lock', async () => {
    const { hf, link, clock, finish } = await setUp({ isEngineTimeStopped: true });
    const { signal } = await hf.lock('x').acquire();
    link.inject(onMethod('end', delay(50)));
    clock.skip(TTL_MS);
    expect(await finish(hf.lock('x').tryAcquire())).toBeDefined();
    expect(signal.aborted).toBe(true);
  });

  it('keeps its locks until the TTL has passed, so that its work can stop', async () => {
    const { hf, other, clock, finish } = await setUp({ isEngineTimeStopped: true });
    const grant = await hf.lock('x').acquire();
    clock.skip(TTL_MS - 100);
    expect([grant.held, await hf.lock('x').tryAcquire()]).toEqual([false, undefined]);
    await finish(other.lock('x').acquire(), 100);
  });
});

it.each(['is lost', 'closes', 'is lost and closes'])(
  'a lock-delay runs its full time if the holder %s',
  async (what) => {
    const { hf, other, clock, finish } = await setUp();
    const grant = await hf.lock('x', { lockDelay: '30s' }).acquire();
    if (what.includes('lost')) clock.skip(TTL_MS);
    if (what.includes('closes')) await hf.close();
    await grant.release();
    await finish(other.lock('x').acquire());
    expect(clock.now()).toBe(TTL_MS + 30_000);
  },
);

it('a waiter that closes causes no lock-delay', async () => {
  const { hf, other, pass, queues } = await setUp();
  await other.lock('x').acquire();
  trackSettlement(hf.lock('x', { lockDelay: '30s' }).acquire());
  await pass();
  await hf.close();
  expect(await queues()).toMatchObject([{ waiters: [] }]);
});

it('a lost session ends as soon as its last grant is released', async () => {
  const { hf, other, engine, pass } = await setUp();
  const [first, last] = [await hf.lock('x').acquire(), await hf.lock('y').acquire()];
  await beginHistory(engine);
  await pass(TTL_MS / 2);
  await first.release();
  await pass();
  expect([last.held, await other.lock('y').tryAcquire()]).toEqual([false, undefined]);
  await last.release();
  await pass();
  expect(await other.lock('y').tryAcquire()).toBeDefined();
});
