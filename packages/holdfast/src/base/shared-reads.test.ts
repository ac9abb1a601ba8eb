/** Tests how concurrent requests for one key share a read. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { SharedReads } from './shared-reads.ts';

function start() {
  const shared = new SharedReads<string>();
  const reads: PromiseWithResolvers<string>[] = [];
  const get = (key = 'k'): Promise<string> =>
    shared.get(key, () => {
      reads.push(Promise.withResolvers());
      return reads.at(-1)!.promise;
    });
  return { reads, get };
}

test('requests that arrive during a read share the next read, so they never get a stale result', async () => {
  const { reads, get } = start();
  const results = [get(), get(), get()];
  expect(reads).toHaveLength(1);
  reads[0]!.resolve('first');
  await nextTurn();
  results.push(get());
  expect(reads).toHaveLength(2);
  reads[1]!.resolve('second');
  await nextTurn();
  reads[2]!.resolve('third');
  expect(await Promise.all(results)).toEqual(['first', 'second', 'second', 'third']);
});

test('a failed read does not fail the requests that wait for the next one', async () => {
  const { reads, get } = start();
  const [first, second] = [get(), get()];
  reads[0]!.reject(new Error('lost'));
  await expect(first).rejects.toThrow('lost');
  reads[1]!.resolve('again');
  expect(await second).toBe('again');
});

test('a read starts immediately unless another read of its key is running', async () => {
  const { reads, get } = start();
  void get('a');
  void get('b');
  expect(reads).toHaveLength(2);
  reads[0]!.resolve('');
  await nextTurn();
  void get('a');
  expect(reads).toHaveLength(3);
});
