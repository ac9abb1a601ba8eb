/**
 * Checks that starting a call doesn't take longer as a burst grows, because that would block the
 * event loop until leases expire.
 *
 * These tests count the functions and blocks that V8 runs. CPU time would be too noisy, because
 * most of it goes to garbage collection. V8 only counts the blocks in functions that it compiles
 * after counting has started, so this file needs its own process.
 */
import { Session } from 'node:inspector/promises';
import { setFlagsFromString } from 'node:v8';
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import { type Replica, times, usePostgres } from './app.ts';

const inspector = new Session();

beforeAll(async () => {
  // Optimized code doesn't count all of its function calls.
  setFlagsFromString('--no-maglev --no-turbofan');
  inspector.connect();
  await inspector.post('Profiler.enable');
  await inspector.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true });
});
afterAll(() => inspector.disconnect());

/** Returns how many of Holdfast's functions and blocks have run since the last count. */
async function countSteps(): Promise<number> {
  // This waits for promise callbacks but not for I/O, so no transaction can finish in the meantime.
  await new Promise((resolve) => process.nextTick(resolve));
  const { result } = await inspector.post('Profiler.takePreciseCoverage');
  return result
    .filter(({ url }) => url.includes('packages/holdfast/src/'))
    .flatMap(({ functions }) => functions.flatMap(({ ranges }) => ranges))
    .reduce((sum, { count }) => sum + count, 0);
}

/** Starts a burst of `size` calls, and returns how many steps it takes to start one more. */
async function countStepsAfterBurst({ holdfast }: Replica, size: number): Promise<number> {
  const cancel = new AbortController();
  const start = (id: number) =>
    holdfast.withLock(`seats/${id}`, () => {}, { signal: cancel.signal });
  const calls = times(size, start);
  await countSteps();
  calls.push(start(size));
  const steps = await countSteps();
  cancel.abort();
  await Promise.allSettled(calls);
  expect(steps).toBeGreaterThan(0);
  return steps;
}

describe.skipIf(!hasPostgres)('starting one more call', () => {
  const createApp = usePostgres();
  let replica: Replica;

  beforeEach(async (context) => {
    replica = await (await createApp(context)).open();
    // Until the first call has found the lock backend, the others wait for it instead of joining
    // the queue for a connection.
    await replica.holdfast.withLock('warm-up', (tx) => tx.query('select 1'));
  });

  const countOutside = (size: number) => countStepsAfterBurst(replica, size);
  const countInside = (size: number) => replica.holdfast.withLock('all', () => countOutside(size));

  test.for([
    { where: 'outside', count: countOutside },
    { where: 'inside', count: countInside },
  ])(
    'takes about as many steps behind 500 calls as behind 20, $where a callback',
    async ({ count }) => {
      const behindFew = await count(20);
      // The count varies a little with the number of open transactions, which the pool limits.
      expect(await count(500)).toBeLessThan(2 * behindFew);
    },
  );

  test('takes about as many steps inside a callback as outside', async () => {
    const outside = await countOutside(500);
    expect(await countInside(500)).toBeLessThan(3 * outside);
  });
});
