import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { text } from '../../base/bytes.ts';
import { Client } from '../../client.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import { EngineWrapper } from '../../testing/engine-wrapper.ts';
import { JOINS_MAX } from './join-limit.ts';

test('a burst of calls on a semaphore reads its permits in parts', async () => {
  await using engine = await openMemoryEngine();
  const counting = new EngineWrapper(engine);
  const reads = { now: 0, most: 0 };
  counting.range = async (request, options) => {
    if (!text(request.key).endsWith('permit/')) return await engine.range(request, options);
    reads.most = Math.max(reads.most, ++reads.now);
    await nextTurn();
    reads.now--;
    return await engine.range(request, options);
  };
  await using hf = new Client(counting, {});
  await Promise.all(Array.from({ length: 3 * JOINS_MAX }, () => hf.semaphore('s', 500).acquire()));
  expect(reads.most).toBe(JOINS_MAX);
});

test('a burst of calls joins a line in parts and in order, also if some give up', async () => {
  await using engine = await openMemoryEngine();
  const counting = new EngineWrapper(engine);
  const joins = { now: 0, most: 0 };
  counting.txn = async (request, options) => {
    const count = request.failure ? 1 : 0;
    joins.now += count;
    joins.most = Math.max(joins.most, joins.now);
    await nextTurn();
    return await engine.txn(request, options).finally(() => {
      joins.now -= count;
    });
  };
  await using hf = new Client(counting, {});
  const holder = await hf.lock('x').acquire();
  const [stop, never] = [new AbortController(), new AbortController()];
  const order: number[] = [];
  const numbers = Array.from({ length: 6 * JOINS_MAX }, (_, i) => i);
  const givesUp = (i: number): boolean => i >= JOINS_MAX && i % 2 === 1;
  const calls = numbers.map((i) => {
    const { signal } = givesUp(i) ? stop : never;
    return hf.lock('x').run(() => order.push(i), { signal });
  });
  const ended = Promise.allSettled(calls);
  stop.abort();
  const claims = async (): Promise<number> => (await hf.lock('x').inspect()).claims.length;
  const staying = numbers.filter((i) => !givesUp(i));
  await expect.poll(claims, { timeout: 30_000 }).toBe(staying.length + 1);
  await holder.release();
  await ended;
  expect(order).toEqual(staying);
  expect(joins.most).toBe(JOINS_MAX);
});
