import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { Client } from '../../client.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import { trackSettlement } from '../../testing/recipes/world.ts';
import { eventually, turn } from '../../testing/waiting.ts';
import { DEADLOCK_CHECK_MS } from './deadlock.ts';

let clock: ManualClock;
let one: Client;
let other: Client;

beforeEach(async () => {
  clock = new ManualClock();
  const engine = await openMemoryEngine({ clock });
  [one, other] = [new Client(engine, { clock }), new Client(engine, { clock })];
  onTestFinished(async () => {
    await Promise.all([one.close(), other.close()]);
    await engine.close();
  });
});

async function untilWaiting(name: string, count: number): Promise<void> {
  await expect.poll(async () => (await one.lock(name).inspect()).waiters.length).toBe(count);
}

/** Holds `a`, lets `others` begin, and then waits for `b` until the check for a deadlock has run. */
async function nestAfter(others: () => Promise<void>, waitersOfB: number) {
  const [holding, begun] = [deferred<void>(), deferred<void>()];
  const nested = trackSettlement(
    one.lock('a').run(async () => {
      holding.resolve();
      await begun.promise;
      await one.lock('b').run(() => {});
    }),
  );
  await holding.promise;
  await others();
  begun.resolve();
  await untilWaiting('b', waitersOfB);
  clock.advance(DEADLOCK_CHECK_MS);
  for (let i = 0; i < 10; i++) await turn();
  return nested;
}

it('a nested lock fails behind a claim on both locks, which then gets them', async () => {
  let both: Promise<unknown> | undefined;
  const nested = await nestAfter(async () => {
    both = other.locks(['a', 'b']).run(() => 'done');
    await untilWaiting('a', 1);
  }, 1);
  await eventually(() => nested.settled, 'the deadlock');
  expect(nested.error).toMatchObject({ code: 'deadlock', details: { cycle: ['a', 'b'] } });
  expect(await both).toBe('done');
});

it('a nested lock waits behind separate claims of one client on both locks', async () => {
  const held = await other.lock('b').acquire();
  const nested = await nestAfter(async () => {
    for (const name of ['a', 'b']) trackSettlement(other.lock(name).run(() => {}));
    await untilWaiting('a', 1);
    await untilWaiting('b', 1);
  }, 2);
  expect(nested.settled).toBe(false);
  await held.release();
  await eventually(() => nested.settled, 'the nested lock');
  expect(nested.error).toBeUndefined();
});

it('a nested lock waits before a later claim on both locks', async () => {
  const held = await other.lock('b').acquire();
  const outside = deferred<void>();
  // The multi-lock starts outside the async context of the holder. Inside that context it would be refused.
  const both = outside.promise.then(() => other.locks(['a', 'b']).run(() => 'done'));
  await one.lock('a').run(async () => {
    const nested = one.lock('b').acquire();
    await untilWaiting('b', 1);
    outside.resolve();
    await untilWaiting('b', 2);
    clock.advance(DEADLOCK_CHECK_MS);
    for (let i = 0; i < 10; i++) await turn();
    await held.release();
    await (await nested).release();
  });
  expect(await both).toBe('done');
});
