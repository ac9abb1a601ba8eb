/** The answer to a change of permissions waits for all writes that were authorized before it. */
import { expect, test } from 'vitest';
import { deferred } from '../../base/deferred.ts';
import { turn } from '../../testing/waiting.ts';
import { WritesInProgress } from './writes-in-progress.ts';

async function isPending(settled: Promise<void>): Promise<boolean> {
  let pending = true;
  void settled.then(() => {
    pending = false;
  });
  await turn();
  return pending;
}

test('also for those that were authorized before an earlier change', async () => {
  const writes = new WritesInProgress();
  const [first, second] = [deferred<void>(), deferred<void>()];
  void writes.add(first.promise);
  void writes.settled();
  void writes.add(second.promise);
  const settled = writes.settled();
  second.resolve();
  expect(await isPending(settled)).toBe(true);
  first.resolve();
  expect(await isPending(settled)).toBe(false);
});

test('also if another write was cancelled while it waited for its turn', async () => {
  const writes = new WritesInProgress();
  const running = deferred<void>();
  void writes.add(running.promise);
  const cancel = (): Promise<never> => Promise.reject(new Error('cancelled'));
  const waiting = writes.addScheduled(cancel, (scheduleRead) => scheduleRead(async () => {}));
  await expect(waiting).rejects.toThrow('cancelled');
  const settled = writes.settled();
  expect(await isPending(settled)).toBe(true);
  running.resolve();
  expect(await isPending(settled)).toBe(false);
});
