/**
 * Checks that starting a call doesn't take longer as a burst grows, because that would block the
 * event loop until leases expire.
 *
 * CPU time would be too noisy, because most of it goes to garbage collection, so these tests count
 * steps instead. A step is running one of Holdfast's functions or blocks, or visiting an entry in a
 * `Set` or a `Map`. Counting them changes V8's settings and built-ins, so this file needs its own
 * process.
 */
import { Session } from 'node:inspector/promises';
import { setFlagsFromString } from 'node:v8';
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import { type Replica, times, usePostgres } from './app.ts';

const inspector = new Session();
let visitedEntries = 0;

beforeAll(async () => {
  // Optimized code doesn't count all of its function calls.
  setFlagsFromString('--no-maglev --no-turbofan');
  inspector.connect();
  await inspector.post('Profiler.enable');
  await inspector.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true });
  countVisits(new Set().values());
  countVisits(new Map().values());
});
afterAll(() => inspector.disconnect());

/** Patches all iterators of this kind, because a copy such as `new Set(queue)` doesn't run any of our code. */
function countVisits(iterator: Iterator<unknown>): void {
  const prototype: Iterator<unknown> = Object.getPrototypeOf(iterator);
  const { next } = prototype;
  prototype.next = function () {
    visitedEntries++;
    return next.call(this);
  };
}

/** Returns the number of steps since the last count. */
async function countSteps(): Promise<number> {
  // This waits for promise callbacks but not for I/O, so no transaction can finish in the meantime.
  await new Promise((resolve) => process.nextTick(resolve));
  const { result } = await inspector.post('Profiler.takePreciseCoverage');
  const steps = result
    .filter(({ url }) => url.includes('packages/holdfast/src/'))
    .flatMap(({ functions }) => functions.flatMap(({ ranges }) => ranges))
    .reduce((sum, { count }) => sum + count, visitedEntries);
  visitedEntries = 0;
  return steps;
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
