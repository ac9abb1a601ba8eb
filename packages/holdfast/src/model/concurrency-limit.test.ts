/** Tests the limit on how many tasks run at once. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { ConcurrencyLimit } from './concurrency-limit.ts';

test('gives a free slot to the task that has waited longest', async () => {
  const limit = new ConcurrencyLimit(1);
  const begun: string[] = [];
  expect(limit.enter()).toBeUndefined();
  for (const name of ['first', 'second']) void limit.enter()?.then(() => begun.push(name));

  limit.leave();
  await nextTurn();

  expect(begun).toEqual(['first']);
});

test("a task that's aborted while waiting never starts or takes a slot", async () => {
  const limit = new ConcurrencyLimit(1);
  const controller = new AbortController();
  let hasStarted = false;
  void limit.enter();
  const waiting = limit.run(async () => {
    hasStarted = true;
  }, controller.signal);

  controller.abort();
  await expect(waiting).rejects.toMatchObject({ code: 'cancelled', outcome: 'rejected' });
  limit.leave();

  expect({ hasStarted, isIdle: limit.isIdle }).toEqual({ hasStarted: false, isIdle: true });
});

test("a wait that's cancelled before it starts doesn't take a slot", async () => {
  const limit = new ConcurrencyLimit(1);
  void limit.enter();
  const waiting = limit.enter((fail) => {
    fail(new Error('too late'));
    return () => {};
  });

  await expect(waiting).rejects.toThrow('too late');
  limit.leave();

  expect(limit.isIdle).toBe(true);
});

test('lets its queues take turns', async () => {
  const limit = new ConcurrencyLimit(1);
  const started: string[] = [];
  const aborting = new AbortController();
  const run = (name: string, signal?: AbortSignal) =>
    limit.run(async () => started.push(name), signal, name[0]);
  void limit.enter();
  const tasks = [
    run('a1'),
    run('a2', aborting.signal),
    run('a3'),
    run('a4'),
    run('b1'),
    run('b2'),
    run('c1', aborting.signal),
  ];

  aborting.abort();
  limit.leave();
  await Promise.allSettled(tasks);

  expect(started).toEqual(['a1', 'b1', 'a3', 'b2', 'a4']);
});
