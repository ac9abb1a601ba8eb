/** Replaced work that still runs in the process of its successor. */
import { setTimeout as sleep } from 'node:timers/promises';
import fastq from 'fastq';
import { describe, expect, test } from 'vitest';
import { deferred } from '../../../packages/holdfast/src/base/deferred.ts';
import { hasPostgres } from '../../support/postgres-engine.ts';
import { type Guard, outcomeOf, useShop } from './shop.ts';

const hang = () => new Promise<never>(() => {});

describe.skipIf(!hasPostgres)('follow', () => {
  const shop = useShop();

  const countWarnings = () =>
    shop.warnings.filter(({ message }) => message.includes('beside its successor')).length;

  async function abandon(db: Pick<Guard, 'follow'>, work: () => Promise<unknown>): Promise<void> {
    const call = db.follow(shop.seat, work, { timeLimit: '50ms' });
    await expect(call).rejects.toMatchObject({ code: 'deadline-exceeded' });
  }

  test('a shared queue cannot run the task of slow replaced work in the context of its successor', async () => {
    const { db, sell } = await shop.open();
    const [successorQueued, late] = [deferred<void>(), deferred<string>()];
    const queue = fastq.promise((customer: string) => sell(customer), 1);
    await abandon(db, async () => {
      await Promise.race([successorQueued.promise, sleep(1_000)]);
      late.resolve(await outcomeOf(queue.push('old')));
    });
    await db.follow(shop.seat, async () => {
      successorQueued.resolve();
      await queue.push('new');
      await late.promise;
    });
    expect([await late.promise, await shop.sales()]).toEqual(['stale', ['new']]);
  });

  test('hung work delays only its first successor, which warns', async () => {
    const { db, sell } = await shop.open();
    await abandon(db, hang);
    await db.follow(`${shop.seat}/other`, () => {});
    expect(countWarnings()).toBe(0);
    await db.follow(shop.seat, () => sell('ann'));
    await db.follow(shop.seat, () => sell('bob'));
    expect([countWarnings(), await shop.sales()]).toEqual([1, ['ann', 'bob']]);
  });

  test('a signal ends the wait for hung work, and a try does not wait', async () => {
    const { db, sell } = await shop.open();
    const ended = deferred<void>();
    await abandon(db, () => ended.promise);
    const call = db.follow(shop.seat, () => sell('ann'), { signal: AbortSignal.timeout(300) });
    await expect(call).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'rejected' });
    await using grant = await shop.hf.lock(shop.seat).acquire();
    // A call that waited would see this end, and not warn.
    setTimeout(ended.resolve, 2_500);
    await db.follow(grant, () => sell('bob'), { wait: 0 });
    expect([countWarnings(), await shop.sales()]).toEqual([1, ['bob']]);
  });

  test('work does not wait for other work of its own grant', async () => {
    const { db } = await shop.open();
    await using grant = await shop.hf.lock(shop.seat).acquire();
    await db.follow(grant, () => db.follow(grant, () => {}));
    expect(countWarnings()).toBe(0);
  });
});
