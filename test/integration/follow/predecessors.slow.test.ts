/**
 * Tests callbacks that lost their lock but are still running in the same process as their
 * successor.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import fastq from 'fastq';
import { describe, expect, onTestFinished, test } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import {
  protectTable,
  unprotectTable,
} from '../../../packages/holdfast/src/database/postgres/index.ts';
import type { CanFollow } from '../../../packages/holdfast/src/follow/index.ts';
import { outcomeOf, useShop } from './shop.ts';

const REJECTED = { code: 'not-acquired', outcome: 'rejected' };

describe.skipIf(!hasPostgres)('follow', () => {
  const shop = useShop();

  const countWarnings = () =>
    shop.warnings.filter(({ message }) => message.includes('is still running')).length;

  async function abandon(db: CanFollow, work: () => Promise<unknown>): Promise<void> {
    const call = db.follow(shop.seat, work, { holdTimeout: '50ms' });
    await expect(call).rejects.toMatchObject({ code: 'deadline-exceeded' });
  }

  test("a replaced holder can't write by sharing a task queue with the next holder", async () => {
    const { holdfast, sell } = await shop.open();
    const [successorQueued, late] = [
      Promise.withResolvers<void>(),
      Promise.withResolvers<string>(),
    ];
    const queue = fastq.promise((customer: string) => sell(customer), 1);
    await abandon(holdfast, async () => {
      await Promise.race([successorQueued.promise, sleep(1_000)]);
      late.resolve(await outcomeOf(queue.push('old')));
    });
    await holdfast.follow(shop.seat, async () => {
      successorQueued.resolve();
      await queue.push('new');
      await late.promise;
    });
    expect([await late.promise, await shop.sales()]).toEqual(['stale-token', ['new']]);
  });

  test("a replaced holder can't write to a protected table through a shared task queue, however long it pauses", async () => {
    const { holdfast, sell } = await shop.open();
    await protectTable(shop.owner, 'sales', { lock: '{seat}' });
    onTestFinished(() => unprotectTable(shop.owner, 'sales'));
    const [wake, late] = [Promise.withResolvers<void>(), Promise.withResolvers<string>()];
    const queue = fastq.promise((customer: string) => sell(customer), 1);
    await abandon(holdfast, async () => {
      await wake.promise;
      late.resolve(await outcomeOf(queue.push('old')));
    });
    const successor = await outcomeOf(
      holdfast.follow(shop.seat, async () => {
        wake.resolve();
        await queue.push('new');
        await late.promise;
      }),
    );
    wake.resolve();
    expect([successor, await late.promise, await shop.sales()]).toEqual([
      'not-acquired',
      'stale-token',
      [],
    ]);
  });

  test('a hung callback blocks later calls for the same lock, but not in other processes', async () => {
    const [{ holdfast, sell }, replica] = [await shop.open(), await shop.open()];
    const ended = Promise.withResolvers<void>();
    await abandon(holdfast, () => ended.promise);
    await holdfast.follow(`${shop.seat}/other`, () => {});
    expect(countWarnings()).toBe(0);
    for (const customer of ['ann', 'bob'])
      await expect(holdfast.follow(shop.seat, () => sell(customer))).rejects.toMatchObject(
        REJECTED,
      );
    await replica.holdfast.follow(shop.seat, () => replica.sell('replica'));
    ended.resolve();
    await holdfast.follow(shop.seat, () => sell('later'));
    expect([countWarnings(), await shop.sales()]).toEqual([1, ['replica', 'later']]);
    expect(shop.warnings.map(({ message }) => message).join()).toContain('has to stop its work');
  });

  test('a signal or waitTimeout: 0 stops a call from waiting for a hung callback', async () => {
    const { holdfast, sell } = await shop.open();
    const ended = Promise.withResolvers<void>();
    await abandon(holdfast, () => ended.promise);
    const call = holdfast.follow(shop.seat, () => sell('ann'), {
      signal: AbortSignal.timeout(300),
    });
    await expect(call).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'rejected' });
    await using grant = await shop.locks.acquire(shop.seat);
    // A call that waited would see the callback return, and would succeed.
    setTimeout(ended.resolve, 2_500);
    await expect(
      holdfast.follow(grant, () => sell('bob'), { waitTimeout: 0 }),
    ).rejects.toMatchObject(REJECTED);
    expect(await shop.sales()).toEqual([]);
  });

  test('a job fails if its earlier attempt is still hung in the same process', async () => {
    const { holdfast, sell } = await shop.open();
    const [entered, wake] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    let runs = 0;
    const jobs = holdfast.defineJob(shop.seat, (_, job) =>
      holdfast.follow(job, async () => {
        if (++runs > 1) return void (await sell('new'));
        entered.resolve();
        await wake.promise;
      }),
    );
    await jobs.enqueue(undefined, { id: '1' });
    await entered.promise;
    await holdfast.jobs.restart(shop.seat, '1');
    const failure = await jobs.enqueueAndWait(undefined, { id: '1' }).catch((error) => error);
    wake.resolve();
    expect(failure).toMatchObject({
      code: 'job-failed',
      message: expect.stringContaining('is still running'),
    });
    await holdfast.jobs.retry(shop.seat, '1');
    await jobs.enqueueAndWait(undefined, { id: '1' });
    expect([runs, await shop.sales()]).toEqual([2, ['new']]);
  });

  test("a callback doesn't wait for another callback with the same grant", async () => {
    const { holdfast } = await shop.open();
    await using grant = await shop.locks.acquire(shop.seat);
    await holdfast.follow(grant, () => holdfast.follow(grant, () => {}));
    expect(countWarnings()).toBe(0);
  });
});
