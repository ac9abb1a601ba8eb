/** Tests the queue that runs tasks one at a time. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';
import { SerialQueue } from './serial-queue.ts';

test('a queued task waits for the previous task, and runs even if that one fails', async () => {
  const queue = new SerialQueue();
  const blocker = Promise.withResolvers<void>();
  const work = vi.fn(async () => 'done');
  const [first, second] = [queue.next(() => blocker.promise), queue.next(work)];
  await nextTurn();
  expect(work).not.toHaveBeenCalled();
  blocker.reject(new Error('failed'));
  await expect(first).rejects.toThrow('failed');
  expect(await second).toBe('done');
});
