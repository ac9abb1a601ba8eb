/** Tests releases that are sent in the background after `withLock` has returned. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, onTestFinished, test, vi } from 'vitest';
import { openMemoryBackend } from '../testing/index.ts';
import { connect, type LockClient } from './client.ts';

const nothing = (): void => {};

/**
 * Creates clients whose backend delays every batch that contains a release until `deliver` is
 * called.
 */
async function setUp(releaseInBackground = true) {
  const backend = openMemoryBackend();
  const delivery = Promise.withResolvers<void>();
  const batches: string[] = [];
  const apply = backend.apply.bind(backend);
  backend.apply = async (batch, signal) => {
    batches.push(batch.operations.map(({ type }) => type).join());
    if (batches.at(-1)!.includes('release')) await delivery.promise;
    return await apply(batch, signal);
  };
  const [locks, other] = [await connect(backend, { releaseInBackground }), await connect(backend)];
  onTestFinished(async () => {
    delivery.resolve();
    await Promise.all([locks.close(), other.close()]);
    await backend.close();
  });
  return { locks, other, batches, deliver: delivery.resolve };
}

async function hasSettled(call: Promise<unknown>): Promise<boolean> {
  const settle = vi.fn();
  call.then(settle, settle);
  for (let turns = 0; turns < 10; turns++) await nextTurn();
  return settle.mock.calls.length > 0;
}

test.each([true, false])(
  '`releaseInBackground` decides whether `withLock` returns before its release is confirmed: %s',
  async (option) => {
    const { locks } = await setUp(option);
    expect(await hasSettled(locks.withLock('a', nothing))).toBe(option);
  },
);

test("a release is batched with the next lock request, or sent right away if there isn't one", async () => {
  const { locks, batches, deliver } = await setUp();
  deliver();
  await locks.withLock('a', nothing);
  await locks.withLock('a', nothing);
  await nextTurn();
  expect(batches).toEqual(['request', 'release,request', 'release']);
});

const FINDS_FREE: Record<string, (locks: LockClient) => Promise<unknown>> = {
  'the same TTL': (locks) => locks.tryAcquire('a'),
  'another TTL': (locks) => locks.tryAcquire('a', { ttl: '1m' }),
  'several names': (locks) => locks.tryAcquire(['b', 'a'], { ttl: '1m' }),
  inspect: async (locks) => !(await locks.inspect('a')).holder,
};

test.each(Object.entries(FINDS_FREE))(
  'a client never sees a lock as held because of its own pending release: %s',
  async (_, findsFree) => {
    const { locks, other, deliver } = await setUp();
    await locks.withLock('a', nothing);
    expect(await findsFree(other)).toBeFalsy();
    const own = findsFree(locks);
    expect(await hasSettled(own)).toBe(false);
    deliver();
    expect(await own).toBeTruthy();
  },
);

test("a pending release doesn't block other locks, or delay a call past its `waitTimeout`", async () => {
  const { locks } = await setUp();
  await locks.withLock('a', nothing);
  expect(await hasSettled(locks.acquire('b', { ttl: '1m' }))).toBe(true);
  const limited = locks.acquire('a', { ttl: '1m', waitTimeout: 20 });
  await expect(limited).rejects.toMatchObject({ outcome: 'rejected' });
});

test("a release isn't sent in the background if another session's release of the same lock is pending", async () => {
  const { locks } = await setUp();
  const inner = () => locks.semaphore('a', 2).run(nothing);
  expect(await hasSettled(locks.semaphore('a', 2, { ttl: '1m' }).run(inner))).toBe(false);
});

test("`withLock` doesn't release in the background if it had to wait for the lock", async () => {
  const { locks, other } = await setUp();
  await other.acquire('a');
  const worked = Promise.withResolvers<void>();
  const running = locks.withLock('a', () => worked.resolve(), { onWait: () => other.close() });
  await worked.promise;
  expect(await hasSettled(running)).toBe(false);
  expect(await hasSettled((await locks.acquire('b', { ttl: '1m' })).release())).toBe(false);
});

test("close frees a lock whose release hasn't reached the backend yet", async () => {
  const { locks, other } = await setUp();
  await locks.withLock('a', nothing);
  await locks.close();
  expect(await other.tryAcquire('a')).toBeDefined();
});
