/** Tests acquire timeouts. `test/integration/http-locks/` tests the API over HTTP. */
import { expect, test } from 'vitest';
import { setUp } from '#support/clients.ts';
import { sleep } from '../../base/clock.ts';
import { acquire } from './acquire.ts';

async function setUpSlowLockRequests(delayMs: number) {
  const { locks, other, backend, clock, finish } = await setUp();
  await other.acquire('taken');
  const apply = backend.apply.bind(backend);
  backend.apply = async (batch) => {
    const results = await apply(batch);
    if (batch.operations.some(({ type }) => type === 'request')) await sleep(clock, delayMs);
    return results;
  };
  const request = { secret: 'secret', holder: 'ada', ttlMs: 60_000, signal: locks.context.closed };
  const take = (name: string, waitMs: number) =>
    finish(acquire(locks.context, { ...request, name, waitMs }));
  return { take, clock };
}

test.each([0, 1, 1_000])(
  'a slow backend still grants an uncontended lock with waitMs %i',
  async (waitMs) => {
    const { take } = await setUpSlowLockRequests(4_000);
    expect(await take('free', waitMs)).toMatchObject({ holder: 'ada' });
  },
);

test.each([
  { delayMs: 100, waitMs: 1_000, endMs: 1_000 },
  { delayMs: 100, waitMs: 8_000, endMs: 8_000 },
  { delayMs: 4_000, waitMs: 1_000, endMs: 4_000 },
])(
  'waiting for a held lock ends after waitMs, or when a slower backend responds: %j',
  async ({ delayMs, waitMs, endMs }) => {
    const { take, clock } = await setUpSlowLockRequests(delayMs);
    await expect(take('taken', waitMs)).rejects.toMatchObject({ code: 'not-acquired' });
    expect(clock.now()).toBe(endMs);
  },
);

test("a backend that doesn't respond to a lock request is unavailable after 5 s", async () => {
  const { take, clock } = await setUpSlowLockRequests(60_000);
  await expect(take('free', 0)).rejects.toMatchObject({ code: 'unavailable' });
  expect(Math.floor(clock.now() / 1_000)).toBe(5);
});
