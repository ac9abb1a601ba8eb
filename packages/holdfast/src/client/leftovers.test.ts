/** Tests that finished calls don't leave timers, sessions, or reports behind. */
import { expect, test, vi } from 'vitest';
import { setUp } from '#support/clients.ts';
import { delayResponse, onMethod } from '../testing/verdicts.ts';

test("timeouts and sessions don't leave timers behind", async () => {
  const { locks, other, clock, finish, pass } = await setUp();
  await locks.withLock('a', () => {}, { ttl: '1h', holdTimeout: '1h' });
  await finish(Promise.all([locks.close(), other.close()]));
  await pass(60_000);
  expect(clock.nextAlarmAt()).toBeUndefined();
});

test("`onWait` isn't called once the lock has been acquired", async () => {
  const { locks, other, link, pass } = await setUp();
  const held = await other.acquire('a');
  link.inject(onMethod('queues', delayResponse(500)));
  const onWait = vi.fn();
  const waiting = locks.acquire('a', { onWait });
  await pass(100);
  await held.release();
  await waiting;
  await pass(5_000);
  expect(onWait).not.toHaveBeenCalled();
});
