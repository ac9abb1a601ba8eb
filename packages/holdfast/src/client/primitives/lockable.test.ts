/** Tests the options that all lock-like primitives share, such as `ttl` and `guards`. */

import { expect, test, vi } from 'vitest';
import { statsOf } from '#support/client-stats.ts';
import { setUp } from '#support/clients.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Fenceable } from '../../model/grant.ts';
import { connect, type LockClient } from '../client.ts';
import type { Grant } from '../grant.ts';
import type { TryResult } from './lockable.ts';

const QUIET = { log: () => {} };
const KINDS: [
  string,
  (locks: LockClient, callback: () => unknown) => Promise<TryResult<unknown>>,
][] = [
  ['lock', (locks, callback) => locks.tryWithLock('a', callback)],
  ['list of locks', (locks, callback) => locks.tryWithLock(['a', 'b'], callback)],
  ['semaphore', (locks, callback) => locks.semaphore('a', 1).tryRun(callback)],
];

const fenceMock = () => vi.fn<Fenceable['fence']>().mockResolvedValue();

test.each(KINDS)(
  'a non-waiting call only runs the callback if the %s is free',
  async (_, tryRun) => {
    await using locks = await connect('memory:');
    const inner = vi.fn();
    const outer = await tryRun(locks, () => tryRun(locks, inner));
    expect(outer).toEqual({ ran: true, value: { ran: false } });
    expect(inner).not.toHaveBeenCalled();
    expect(await tryRun(locks, inner)).toMatchObject({ ran: true });
  },
);

test.each(KINDS)(
  'a call has an unknown outcome if an inner call is rejected under the %s',
  async (_, tryRun) => {
    await using locks = await connect('memory:');
    const inner = new HoldfastError('unavailable', 'The connection was reset.');
    await expect(tryRun(locks, () => Promise.reject(inner))).rejects.toMatchObject({
      code: 'unavailable',
      message: inner.message,
      outcome: 'unknown',
    });
  },
);

test('a semaphore uses its own ttl unless the call overrides it', async () => {
  await using locks = await connect('memory:');
  const lock = locks.semaphore('a', 1, { ttl: '30s' });
  expect(await lock.run(({ session }) => session.ttlMs)).toBe(30_000);
  expect(await lock.run(({ session }) => session.ttlMs, { ttl: '20s' })).toBe(20_000);
});

test('`withLock` uses the `ttl` option of the call', async () => {
  await using locks = await connect('memory:');
  for (const names of ['a', ['a', 'b']])
    expect(await locks.withLock(names, ({ session }) => session.ttlMs, { ttl: '20s' })).toBe(
      20_000,
    );
  // @ts-expect-error A list of names can't have a lockDelay.
  const delayed = locks.acquire(['a', 'b'], { lockDelay: '1s' });
  await expect(delayed).rejects.toMatchObject({ code: 'invalid-argument' });
});

test('elections, groups and read-write locks have their own ttl', async () => {
  await using locks = await connect('memory:');
  const options = { ttl: '30s' };
  const grants = [
    await locks.election('e', options).campaign(),
    await locks.group('g', options).join(),
    await locks.readWriteLock('r', options).acquire('read'),
  ];
  expect(grants.map(({ session }) => session.ttlMs)).toEqual([30_000, 30_000, 30_000]);
});

test('the callback starts once all guards have advanced their high-water marks', async () => {
  await using locks = await connect('memory:');
  const raised = Promise.withResolvers<void>();
  const guards = [{ fence: fenceMock() }, { fence: fenceMock().mockReturnValue(raised.promise) }];
  const work = vi.fn((grant: Grant) => grant);
  const running = locks.withLock('a', work, { guards });
  await expect.poll(() => guards[1]!.fence).toHaveBeenCalled();
  expect(work).not.toHaveBeenCalled();
  raised.resolve();
  for (const { fence } of guards) expect(fence.mock.calls[0]![0]).toBe(await running);
});

test("if a guard fails, the callback doesn't run and the lock is released", async () => {
  await using locks = await connect('memory:');
  const error = new HoldfastError('unavailable', 'down', { outcome: 'unknown' });
  const work = vi.fn();
  const running = locks.withLock('a', work, { guards: [{ fence: () => Promise.reject(error) }] });
  await expect(running).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
  expect(work).not.toHaveBeenCalled();
  expect(await locks.tryAcquire('a')).toBeDefined();
});

test.each([
  ['signal', () => ({ signal: AbortSignal.timeout(200) })],
  ['wait', () => ({ waitTimeout: 200 })],
])('%s cancels the wait for an unresponsive guard', async (_, limit) => {
  await using locks = await connect('memory:');
  const guards = [{ fence: () => new Promise<void>(() => {}) }];
  const running = locks.withLock('a', () => {}, { guards, ...limit() });
  await expect(running).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'rejected' });
  expect(await locks.tryAcquire('a')).toBeDefined();
});

test('`withLock` retries a limited number of times if a guard says that its token is too old', async () => {
  await using locks = await connect('memory:');
  const tooOld = new HoldfastError('token-too-old', 'forgotten');
  const fence = fenceMock().mockRejectedValueOnce(tooOld);
  const run = () => locks.withLock('a', ({ token }) => token, { guards: [{ fence }] });
  expect(await run()).toBeGreaterThan(Number(fence.mock.calls[0]![0].token));
  fence.mockRejectedValue(tooOld);
  await expect(run()).rejects.toBe(tooOld);
});

test('a candidate retries while a guard is down', async () => {
  await using locks = await connect('memory:', QUIET);
  const fence = fenceMock().mockRejectedValueOnce(new HoldfastError('unavailable', 'down'));
  const work = vi.fn();
  const lead = () => locks.election('e').lead(work, { guards: [{ fence }] });
  await lead();
  expect(fence).toHaveBeenCalledTimes(2);
  fence.mockRejectedValue(new HoldfastError('wrong-lock', 'another'));
  await expect(lead()).rejects.toMatchObject({ code: 'wrong-lock' });
  expect(work).toHaveBeenCalledOnce();
});

test('`withLock` rejects a promise in `guards`, which means that an `await` is missing', async () => {
  await using locks = await connect('memory:');
  const guards = [Promise.resolve({ fence: fenceMock() }) as never];
  await expect(locks.withLock('a', () => {}, { guards })).rejects.toThrow(
    'a list of open PostgreSQL, Redis, or file guards',
  );
});

test('`tryRun` gives up on an unresponsive guard, and releases the lock', async () => {
  const { locks, pass } = await setUp();
  const guards = [{ fence: () => new Promise<void>(() => {}) }];
  const failed = vi.fn();
  locks.tryWithLock('a', () => {}, { guards }).catch(failed);
  await pass(11_000);
  expect(failed.mock.calls).toMatchObject([[{ code: 'deadline-exceeded' }]]);
  expect(statsOf(locks).grants).toBe(0);
});
