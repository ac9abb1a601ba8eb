/**
 * Tests writes that escape async context. Each one succeeds on a plain table, and is rejected on a
 * table that uses `protectTable`.
 */

import { AsyncResource } from 'node:async_hooks';
import { PassThrough } from 'node:stream';
import { Kysely, PostgresDialect } from 'kysely';
import { describe, expect, onTestFinished, test } from 'vitest';
import { openMikroOrm } from '#support/orms/libraries.ts';
import { connectPg, hasPostgres, startClient } from '#support/postgres-backend.ts';
import {
  createHoldfast,
  protectTable,
  unprotectTable,
} from '../../../packages/holdfast/src/database/postgres/index.ts';
import { followQueries } from '../../../packages/holdfast/src/follow/index.ts';
import { loadCopyOfPg, outcomeOf, STALE, transact, useShop } from './shop.ts';

describe.skipIf(!hasPostgres)('follow', () => {
  const shop = useShop();

  async function protect(): Promise<void> {
    await protectTable(shop.owner, 'sales', { lock: '{seat}' });
    onTestFinished(() => unprotectTable(shop.owner, 'sales'));
  }

  const openPoolOfCopy = () => shop.openPoolOf(loadCopyOfPg());

  const GAPS: Record<string, (opened: Awaited<ReturnType<typeof shop.open>>) => Promise<unknown>> =
    {
      'a batcher that another request has started'({ holdfast, sell }) {
        const batch = Promise.withResolvers<string>();
        const flushed = batch.promise.then(sell);
        return shop.followReplaced(holdfast, () => {
          batch.resolve('old');
          return flushed;
        });
      },
      async 'a task that outlives a successful callback'({ holdfast, sell }) {
        const replaced = Promise.withResolvers<void>();
        const { task } = await holdfast.follow(shop.seat, () => ({
          task: replaced.promise.then(() => sell('old')),
        }));
        await holdfast.follow(shop.seat, () => {});
        replaced.resolve();
        await task;
      },
      async 'an unawaited write beside a tx'({ holdfast, sell }) {
        const write = Promise.withResolvers<unknown>();
        await Promise.all([
          write.promise,
          holdfast.withLock(shop.seat, () => write.resolve(sell('old'))),
        ]);
      },
      async 'an entity that MikroORM flushes after the callback'() {
        const { client, sales, close } = await openMikroOrm(shop.url, 4);
        onTestFinished(async () => void (await close()));
        const holdfast = await createHoldfast(client, {
          locks: shop.locks,
          follow: followQueries(),
        });
        const em = client.em.fork();
        await holdfast.follow(shop.seat, () =>
          em.create(sales, { seat: shop.seat, customer: 'old' }),
        );
        await em.flush();
      },
      'a listener on a stream that was opened before the callback'({ holdfast, sell }) {
        const upload = new PassThrough({ encoding: 'utf8' });
        const listening = Promise.withResolvers<void>();
        void listening.promise.then(() => upload.write('old'));
        return shop.followReplaced(
          holdfast,
          () =>
            new Promise((resolve) => {
              upload.on('data', (customer) => resolve(sell(customer)));
              setImmediate(listening.resolve);
            }),
        );
      },
      'a second copy of pg': ({ holdfast, sell }) =>
        shop.followReplaced(holdfast, () => sell('old', openPoolOfCopy())),
    };

  test.each(Object.entries(GAPS))('needs protectTable to reject %s', async (_, write) => {
    const opened = await shop.open();
    await write(opened);
    await protect();
    await expect(write(opened)).rejects.toThrow("isn't fenced by that lock");
    expect(await shop.sales()).toEqual(['old']);
  });

  test.each([
    ['bound to their callers', AsyncResource.bind, 'new'],
    ['control: unbound, even on a protected table', (task: () => unknown) => task, 'old'],
  ])(
    "a shared queue can't pass off an old holder's task as the new holder's: %s",
    async (_, bind, sold) => {
      const { holdfast, sell } = await shop.open();
      const successor = await shop.open();
      await protect();
      const late = shop.followReplaced(holdfast, async () => {
        const ofOld = bind(() => outcomeOf(sell('old')));
        const inOld = AsyncResource.bind((task: () => unknown) => task());
        await holdfast.outside(() =>
          successor.holdfast.follow(shop.seat, () =>
            Promise.all([ofOld(), inOld(bind(() => outcomeOf(sell('new'))))]),
          ),
        );
      });
      await expect(late).rejects.toMatchObject(STALE);
      expect(await shop.sales()).toEqual([sold]);
    },
  );

  test('a batcher that flushes with `outside` can write for other requests, even if a replaced holder started it', async () => {
    const { holdfast, sell } = await shop.open();
    await expect(shop.followReplaced(holdfast, () => sell('innocent'))).rejects.toMatchObject(
      STALE,
    );
    await shop.followReplaced(holdfast, () => holdfast.outside(() => sell('innocent')));
    expect(await shop.sales()).toEqual(['innocent']);
  });

  test.each(['read committed', 'repeatable read', 'serializable'])(
    "at %s, a protected table rejects writes that aren't made under its lock",
    async (level) => {
      const { holdfast, pool, sell } = await shop.open();
      await protect();
      const write = () => transact(pool, (tx) => sell('ann', tx), `begin isolation level ${level}`);
      await holdfast.follow(shop.seat, () => Promise.all([write(), write(), sell('ann')]));
      expect(await outcomeOf(holdfast.follow(`${shop.seat}/other`, write))).toBe('HF002');
      expect(await outcomeOf(write())).toBe('HF002');
      expect(await shop.sales()).toHaveLength(3);
    },
  );

  test('a protected table accepts a `follow` callback whose lock comes from a test backend', async () => {
    const { holdfast, sell } = await shop.open({ locks: await startClient('memory:') });
    await protect();
    await holdfast.follow(shop.seat, () => sell('ann'));
  });

  test("a role that isn't allowed to present tokens can't write as the followed holder", async () => {
    await shop.server.psql('create role stranger login; grant insert on sales to stranger');
    const stranger = await connectPg(shop.url.replace('app@', 'stranger@'));
    const { holdfast, sell } = await shop.open();
    await protect();
    expect(await outcomeOf(holdfast.follow(shop.seat, () => sell('ann', stranger)))).toBe('HF002');
  });

  test("a client is rejected at startup if its copy of pg can't be found", async () => {
    const kysely = new Kysely({ dialect: new PostgresDialect({ pool: openPoolOfCopy() }) });
    await expect(
      createHoldfast(kysely, { locks: shop.locks, follow: followQueries() }),
    ).rejects.toMatchObject({
      code: 'unsupported',
    });
  });
});
