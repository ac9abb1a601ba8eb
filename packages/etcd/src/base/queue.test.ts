import fc from 'fast-check';
import { expect, test } from 'vitest';
import { AsyncQueue } from './queue.ts';

test('a failure reaches the consumer after what was queued before it, and again after that', async () => {
  const queue = new AsyncQueue<number>();
  queue.push(1);
  queue.fail(new Error('broken'));
  queue.push(2);
  expect(await queue.next()).toEqual({ done: false, value: 1 });
  await expect(queue.next()).rejects.toThrow('broken');
  await expect(queue.next()).rejects.toThrow('broken');
});

test('a waiting consumer gets the item, the failure or the end directly', async () => {
  const got = new AsyncQueue<number>();
  const item = got.next();
  got.push(1);
  expect(got.size).toBe(0);
  expect(await item).toEqual({ done: false, value: 1 });
  const end = got.next();
  got.end();
  expect(await end).toEqual({ done: true, value: undefined });
  const failed = new AsyncQueue<number>();
  const waiting = failed.next();
  failed.fail(new Error('broken'));
  await expect(waiting).rejects.toThrow('broken');
});

test('the first ending counts', async () => {
  const queue = new AsyncQueue<number>();
  queue.end();
  queue.fail(new Error('broken'));
  expect(await queue.next()).toEqual({ done: true, value: undefined });
});

test('a second consumer at the same time is an error, not a lost item', async () => {
  const queue = new AsyncQueue<number>();
  const first = queue.next();
  await expect(queue.next()).rejects.toThrow('one consumer');
  queue.push(1);
  expect(await first).toEqual({ done: false, value: 1 });
});

test('leaving the loop ends the queue and forgets what is in it', async () => {
  const queue = new AsyncQueue<number>();
  for (const item of [1, 2, 3]) queue.push(item);
  for await (const item of queue) if (item === 1) break;
  queue.push(4);
  expect([queue.closed, queue.size]).toEqual([true, 0]);
});

test('agrees with a plain array under any order of pushes and takes', async () => {
  const steps = fc.array(fc.boolean(), { maxLength: 4_000, size: 'max' });
  await fc.assert(
    fc.asyncProperty(steps, async (pushes) => {
      const queue = new AsyncQueue<number>();
      const model: number[] = [];
      for (const [i, push] of pushes.entries()) {
        if (push) {
          queue.push(i);
          model.push(i);
        } else if (model.length > 0) {
          expect(await queue.next()).toEqual({ done: false, value: model.shift() });
        }
        expect(queue.size).toBe(model.length);
      }
    }),
    { numRuns: 8 },
  );
});
