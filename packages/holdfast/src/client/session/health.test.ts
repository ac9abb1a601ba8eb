/** Tests the health check that runs before each renewal. */
import { expect, it, vi } from 'vitest';
import { setUp, TTL_MS } from '#support/clients.ts';
import { sleep } from '../../base/clock.ts';
import { delayResponse, onMethod } from '../../testing/verdicts.ts';

const fail = (): never => {
  throw new Error('the database is gone');
};

it.each([
  ['is missing', undefined, undefined],
  ['returns true', () => true, undefined],
  ['returns false', () => false, 'unhealthy'],
  ['throws', fail, 'unhealthy'],
  ['rejects', async () => fail(), 'unhealthy'],
  ['hangs', () => new Promise<boolean>(() => {}), 'unhealthy'],
])(
  'the health check decides whether a holder keeps its lock: the check %s',
  async (_, healthy, reason) => {
    const { locks, pass } = await setUp({ health: { healthy } });
    const grant = await locks.acquire('x');
    await pass(2 * TTL_MS);
    expect(grant.lossReason).toBe(reason);
  },
);

it.each([
  [999, true],
  [1_001, false],
])('a health check times out after a sixth of the TTL: %d ms of 6 s', async (ms, isHeld) => {
  const healthy = (): Promise<boolean> => sleep(clock, ms).then(() => true);
  const { locks, clock, pass } = await setUp({ ttl: '6s', health: { healthy } });
  const grant = await locks.acquire('x');
  await pass(12_000);
  expect(grant.held).toBe(isHeld);
});

it('a health check that hangs once is retried before the lock expires', async () => {
  const healthy = vi.fn(async () => true).mockReturnValueOnce(new Promise(() => {}));
  const { locks, pass } = await setUp({ health: { healthy } });
  expect(await locks.withLock('x', (grant) => pass(2 * TTL_MS).then(() => grant.held))).toBe(true);
});

it("an unhealthy process that lost its lock can write, but can't acquire locks until it recovers", async () => {
  let isHealthy = false;
  const { locks, pass, finish } = await setUp({ health: { healthy: () => isHealthy } });
  await locks.acquire('x');
  await pass(TTL_MS);
  await expect(finish(locks.acquire('x', { waitTimeout: '30s' }))).rejects.toThrow('health check');
  expect(await locks.counter('c').add(1)).toBe(1n);
  isHealthy = true;
  await finish(locks.acquire('x'), TTL_MS / 10);
});

it("a late timer counts as event loop lag, but a slow response doesn't", async () => {
  const { locks, link, clock, pass } = await setUp({ health: { loopLag: '200ms' } });
  const { session } = await locks.acquire('x');
  const renewals = link.inject(onMethod('renew', delayResponse(1_500)));
  clock.skip(4_000);
  await pass();
  expect(renewals.hits).toBe(0);
  session.renewOften();
  await pass(2 * TTL_MS);
  expect(session.alive).toBe(true);
});
