/** Tests graceful shutdown, where `close` waits for running callbacks. */

import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';
import { setUp } from '#support/clients.ts';
import { makeOverdue, YEARLY } from '#support/schedules.ts';
import { delay, onMethod } from '../testing/verdicts.ts';
import { connect, type LockClient } from './client.ts';

const QUIET = { log: () => {} };
type Start = (locks: LockClient, work: () => Promise<void>) => unknown;

const STARTS: Record<string, Start> = {
  run: (locks, work) => locks.withLock('a', work),
  async acquire(locks, work) {
    await using _grant = await locks.acquire('a');
    await work();
  },
  'scheduled run': (locks, work) =>
    makeOverdue(locks, 'a').then(() => locks.schedule('a', YEARLY, work)),
  leader: (locks, work) =>
    locks.election('a').lead(({ signal }) => Promise.all([work(), once(signal, 'abort')])),
};

/**
 * Closes the client while a callback is running. Returns whether the callback could still take
 * another lock.
 */
async function closeDuring(start: Start, drain: string | undefined): Promise<boolean> {
  const locks = await connect('memory:', QUIET);
  const begun = Promise.withResolvers<void>();
  let isDone = false;
  const started = start(locks, async () => {
    begun.resolve();
    await sleep(50);
    await locks.withLock('inner', () => {});
    isDone = true;
  });
  await Promise.allSettled([started, begun.promise.then(() => locks.close({ drain }))]);
  return isDone;
}

test.each(Object.entries(STARTS))(
  "`close` only waits for running callbacks if it's asked to drain: %s",
  async (_, start) => {
    expect(await closeDuring(start, '1h')).toBe(true);
    expect(await closeDuring(start, undefined)).toBe(false);
  },
);

test("a drain doesn't wait for a candidate, and rejects new schedules", async () => {
  await using leader = await connect('memory:');
  await leader.election('e').campaign();
  const locks = await connect(leader.backend);
  const work = vi.fn();
  const leading = locks.election('e').lead(work);
  const closing = locks.close({ drain: '1h' });
  expect(() => locks.schedule('s', { every: '1s' }, work)).toThrow('closed');
  await Promise.all([leading, closing]);
  expect(work).not.toHaveBeenCalled();
});

test("a lock that's still held when the drain times out is lost", async () => {
  await using other = await connect('memory:');
  const log = vi.fn();
  const locks = await connect(other.backend, { log });
  const grant = await locks.acquire('plain');
  await locks.acquire('delayed', { lockDelay: '1m' });
  await locks.close({ drain: '20ms' });
  expect(grant.held).toBe(false);
  expect(log).toHaveBeenCalledWith('warn', expect.stringContaining('tasks are still running'), {});
  expect(await other.tryAcquire('plain')).toBeDefined();
  expect(await other.tryAcquire('delayed')).toBeUndefined();
});

test.each(['run', 'lead'] as const)(
  "a waiting candidate's `%s` call settles only after the client has drained and closed",
  async (call) => {
    await using leader = await connect('memory:');
    await leader.election('e').campaign();
    const locks = await connect(leader.backend);
    const order: string[] = [];
    await Promise.allSettled([
      locks.withLock('a', () => sleep(50)),
      locks
        .election('e')
        [call](() => {})
        .finally(() => order.push('candidate')),
      locks.close({ drain: '1h' }).then(() => order.push('closed')),
    ]);
    expect(order).toEqual(['closed', 'candidate']);
  },
);

test("a drain stops a leader that's running within another lock", async () => {
  const locks = await connect('memory:');
  const begun = Promise.withResolvers<void>();
  const running = locks.withLock('a', (within) =>
    locks
      .election('e')
      .lead(({ signal }) => Promise.all([once(signal, 'abort'), begun.resolve()]), { within }),
  );
  await begun.promise;
  await locks.close({ drain: '5s' });
  await expect(running).resolves.toBeUndefined();
});

test('a drain waits for a pending `cooldown` call', async () => {
  const { locks, other, link, pass, finish } = await setUp();
  link.inject(onMethod('apply', delay(100)));
  const starting = locks.cooldown('a', '1h');
  await pass(150);
  const [, isFirst] = await finish(Promise.all([locks.close({ drain: '30s' }), starting]));
  expect([isFirst, await other.tryAcquire('a')]).toEqual([true, undefined]);
});

test("closing a client doesn't apply the lock delay to a lock that it was still waiting for", async () => {
  const { locks, other, pass, finish, queues } = await setUp();
  const held = await other.acquire('awaited');
  await locks.acquire('held', { lockDelay: '1h' });
  locks.acquire('awaited', { lockDelay: '1h' }).catch(() => {});
  await pass();
  await finish(locks.close());
  await held.release();
  expect(await queues()).toMatchObject([{ name: 'held' }]);
});

test("a drain doesn't log anything if its callbacks finish in time", async () => {
  const { locks, clock, finish, logged } = await setUp();
  const work = () => new Promise<void>((resolve) => clock.wakeAt(clock.now() + 1_000, resolve));
  await finish(Promise.all([locks.withLock('a', work), locks.close({ drain: '30s' })]));
  expect(logged).toEqual([]);
});

test("a graceful shutdown finishes while Jest's fake timers have replaced `queueMicrotask`", async () => {
  const locks = await connect('memory:');
  const fake = vi.spyOn(globalThis, 'queueMicrotask').mockImplementation(() => {});
  const closed = vi.fn();
  void locks.close({ drain: '20s' }).then(closed);
  // Other test files share this process, so restore the global right away. The drain has already
  // started by then.
  fake.mockRestore();
  await expect.poll(() => closed).toHaveBeenCalled();
});
