/**
 * Tests nested calls that don't join the outer transaction, such as existing methods that take
 * their own locks.
 */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { type Case, cases, FAILURE, fails, POOL_SIZE, stayInside } from '../scene.ts';

export const NESTING_CASES: Case[] = cases(['async callbacks'], {
  async 'a nested call commits even if the outer call rolls back'({
    holdfast,
    a,
    b,
    sell,
    selling,
    expectSales,
  }) {
    const callback = async (tx: unknown) => {
      await holdfast.withLock(b, selling('inner'));
      await sell(tx, 'outer');
      throw FAILURE;
    };
    await assert.rejects(holdfast.withLock(a, callback), FAILURE);
    await expectSales('inner');
  },
  async 'a nested call throws deadlock if its caller already holds the lock'({
    holdfast,
    a,
    b,
    c,
    selling,
    expectSales,
  }) {
    await fails(
      holdfast.withLock(a, () =>
        holdfast.withLock(b, () => holdfast.withLock(a, selling('inner'))),
      ),
      'deadlock',
    );
    await fails(
      holdfast.withLock([a, c], () => holdfast.withLock([b, c], selling('inner'))),
      'deadlock',
    );
    await expectSales();
  },
  async "a task that the callback starts but doesn't await waits for the lock"({
    holdfast,
    a,
    sell,
    selling,
    expectSales,
  }) {
    let started: Promise<unknown> | undefined;
    await holdfast.withLock(a, async (tx) => {
      started = holdfast.withLock(a, selling('task'));
      await pause(200);
      await sell(tx, 'work');
    });
    await started;
    await expectSales('work', 'task');
  },
  async 'when two calls deadlock, one fails without committing partial writes'({
    holdfast,
    a,
    b,
    sell,
    selling,
    expectSales,
  }) {
    const begin = (from: string, to: string) =>
      stayInside((stay) =>
        holdfast.withLock(from, async (tx) => {
          await sell(tx, 'debit');
          await stay();
          await holdfast.withLock(to, selling('credit'));
          return 'done';
        }),
      );
    const transfers = [await begin(a, b), await begin(b, a)];
    const outcomes = await Promise.all(
      transfers.map((resume) => resume().catch(({ code }) => code)),
    );
    assert.deepEqual(outcomes.sort(), ['deadlock', 'done']);
    await expectSales('debit', 'credit');
  },
  async 'nested calls all finish even if there are more callers than connections'({
    holdfast,
    a,
    b,
    selling,
    expectSales,
  }) {
    const callers = Array.from({ length: 2 * POOL_SIZE }, (_, at) => at);
    for (const inner of [(at: number) => `${b}/${at}`, () => b])
      await Promise.all(
        callers.map((at) =>
          holdfast.withLock(`${a}/${at}`, () => holdfast.withLock(inner(at), selling('ann'))),
        ),
      );
    await expectSales(...callers.flatMap(() => ['ann', 'ann']));
  },
  async 'nesting deeper than the pool size throws deadlock and suggests passing tx'({
    holdfast,
    a,
  }) {
    const nest = (depth: number): Promise<unknown> =>
      holdfast.withLock(`${a}/${depth}`, () => depth > 1 && nest(depth - 1));
    await nest(POOL_SIZE);
    await assert.rejects(nest(POOL_SIZE + 1), { code: 'deadlock', message: /\{ tx \}/ });
  },
});
