/**
 * Tests that a permission change isn't acknowledged until all previously authorized writes finish.
 */
import { expect, test } from 'vitest';
import { turn } from '../../../../../test/support/waiting.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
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
