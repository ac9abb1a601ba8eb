/** Tests `holdfast.follow` through each `pg`-based client's own API. */

import { execFileSync } from 'node:child_process';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { ORMS } from '#support/orms/clients.ts';
import { IMPLICIT_ORMS } from '#support/orms/implicit.ts';
import type { Library } from '#support/orms/libraries.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { captureContexts } from '../../../packages/holdfast/src/base/node/async-context.ts';
import type { Foreign } from '../../../packages/holdfast/src/database/orms/foreign.ts';
import { createHoldfast } from '../../../packages/holdfast/src/database/postgres/index.ts';
import { type CanFollow, followQueries } from '../../../packages/holdfast/src/follow/index.ts';
import { locate } from '../../../scripts/packages.mjs';
import { stayInside } from '../../suites/database/scene.ts';
import { FAILURE, type Guard, outcomeOf, STALE, useShop } from './shop.ts';

const asOtherRequest = captureContexts();
const POOL_SIZE = 4;
const CLIENTS = Object.entries({ ...ORMS, ...IMPLICIT_ORMS }).filter(
  ([name]) => !name.includes('postgres.js'),
);
const times = <T>(count: number, call: (at: number) => T) =>
  Promise.all(Array.from({ length: count }, (_, at) => call(at)));

describe.skipIf(!hasPostgres)('follow', () => {
  const shop = useShop();

  describe.each(CLIENTS)('%s', (name, openOrm) => {
    let orm: Library<Foreign> & { options?: object };
    let holdfast: Guard & CanFollow;
    const open = (follow = followQueries()) =>
      createHoldfast(orm.client, {
        ...orm.options,
        locks: shop.locks,
        poolSize: POOL_SIZE,
        follow,
      }) as Promise<Guard & CanFollow>;
    const sell = (customer: string, tx = orm.client) => orm.sell(tx, { seat: shop.seat, customer });
    const sellInTransaction = (customer: string) =>
      orm.transact(async (tx) => void (await sell(customer, tx)));
    beforeAll(async () => {
      orm = await openOrm(shop.url, POOL_SIZE);
      holdfast = await open();
    });
    afterAll(async () => {
      await holdfast?.close();
      await orm?.close();
    });

    test('the holder can write in single statements, parallel transactions, and nested guard calls', async () => {
      await holdfast.follow(shop.seat, async () => {
        await sell('ann');
        await times(6, () => sellInTransaction('ann'));
        await holdfast.withLock(`${shop.seat}/inner`, (tx) => sell('ann', tx));
        expect(await orm.find(orm.client, shop.seat)).toHaveLength(8);
      });
    });

    test.each<[string, () => PromiseLike<unknown>]>([
      ['alone', () => sell('old')],
      ['in a transaction', () => sellInTransaction('old')],
      ['through a select', () => orm.raw(orm.client, `select sell('${shop.seat}')`)],
      [
        'under another lock',
        () => holdfast.withLock(`${shop.seat}/inner`, (tx) => sell('old', tx)),
      ],
      [
        'in once',
        () => holdfast.withIdempotencyKey(shop.seat, async (tx) => void (await sell('old', tx))),
      ],
    ])('a replaced holder cannot write %s', async (_, write) => {
      await expect(shop.followReplaced(holdfast, write)).rejects.toMatchObject(STALE);
      expect(await shop.sales()).toEqual([]);
    });

    test('control: a replaced holder can still write inside `outside`', async () => {
      await shop.followReplaced(holdfast, () => holdfast.outside(() => sell('old')));
      expect(await shop.sales()).toEqual(['old']);
    });

    test('only the current holder can enqueue a job', async () => {
      const jobs = holdfast.defineJob('mail', () => {}, { worker: false });
      await holdfast.follow(shop.seat, () => jobs.enqueue(undefined, { id: `${shop.seat}/new` }));
      const late = shop.followReplaced(holdfast, () =>
        jobs.enqueue(undefined, { id: `${shop.seat}/old` }),
      );
      await expect(late).rejects.toMatchObject({ code: 'stale-token' });
      const select = 'select id from holdfast_guard.jobs where starts_with(id, $1)';
      expect((await shop.owner.query(select, [shop.seat])).rows).toEqual([
        { id: `${shop.seat}/new` },
      ]);
    });

    test("a full pool doesn't mix up callers, and its connections stay usable after rejections", async () => {
      const write = (customer: string, at: number) =>
        outcomeOf(at % 2 ? sell(customer) : sellInTransaction(customer));
      const writeInnocently = (at: number) => asOtherRequest(() => write('innocent', at));
      const late = shop.followReplaced(holdfast, () =>
        times(12, (at) => Promise.all([writeInnocently(at), write('old', at)])),
      );
      await expect(late).rejects.toMatchObject(STALE);
      await times(12, writeInnocently);
      expect(await shop.sales()).toEqual(Array(24).fill('innocent'));
    });

    test("a successor terminates an open transaction without breaking the old holder's process or pool", async () => {
      const late = shop.followUnaware(holdfast, (replace) =>
        orm.transact(async (tx) => {
          await sell('old', tx);
          await replace();
        }),
      );
      await expect(late).rejects.toThrow();
      await times(8, () => sell('innocent'));
      expect(await shop.sales()).toEqual(Array(8).fill('innocent'));
    });

    test("a connection that the server terminated before the commit isn't handed to a waiting request", async () => {
      const grant = await shop.locks.acquire(shop.seat);
      const leaves = await times(POOL_SIZE - 1, () => stayInside((stay) => orm.transact(stay)));
      const isFull = Promise.withResolvers<void>();
      const innocent = outcomeOf(isFull.promise.then(() => sell('innocent')));
      const late = holdfast.follow(grant, () =>
        orm.transact(async (tx) => {
          await sell('old', tx);
          isFull.resolve();
          await grant.release();
          // This blocks the event loop, as a pause would.
          const evict =
            'select pg_terminate_backend(pid, 10000) from pg_stat_activity where backend_xid is not null';
          execFileSync(locate('psql')!, ['-d', shop.server.url, '-c', evict]);
        }),
      );
      await expect(late).rejects.toMatchObject({ code: 'lock-lost' });
      await innocent;
      await Promise.allSettled(leaves.map((leave) => leave()));
      expect([await innocent, await shop.sales()]).toEqual(['ok', ['innocent']]);
    });

    test("a task left over from a failed callback still can't write", async () => {
      const go = Promise.withResolvers<void>();
      let leftover: Promise<unknown> | undefined;
      const failed = holdfast.follow(shop.seat, () => {
        leftover = go.promise.then(() => sell('old'));
        throw FAILURE;
      });
      await expect(failed).rejects.toBe(FAILURE);
      go.resolve();
      await expect(leftover).rejects.toThrow();
      expect(await shop.sales()).toEqual([]);
    });

    test('rejects a write in a transaction that began before the callback', async () => {
      const outer = orm.transact(
        async (tx) => void (await holdfast.follow(shop.seat, () => sell('ann', tx))),
      );
      const error: Foreign = await outer.catch((thrown) => thrown);
      expect(`${error} ${error?.cause}`).toMatch(
        /began before `holdfast.follow`|inside one of your own transactions/,
      );
      expect(await shop.sales()).toEqual([]);
    });

    test('writes through tx are neither reported nor rejected', async () => {
      const strict = await open(followQueries({ strict: true }));
      onTestFinished(() => strict.close());
      await strict.withLock(shop.seat, async (tx) => {
        await sell('ann', tx);
        // MikroORM doesn't support joining a lock to a running transaction.
        const joining = name.startsWith('MikroORM') ? {} : { tx };
        await strict.withLock(`${shop.seat}/joined`, (same) => sell('ann', same), joining);
        await strict.withLock(`${shop.seat}/nested`, (own) => sell('ann', own));
      });
      expect(await shop.sales()).toHaveLength(3);
      expect(shop.warnings).toEqual([]);
    });

    // The remaining tests bypass `tx`. With implicit transactions, such a write joins the
    // transaction, or is rejected even without `strict`.
    if (name in IMPLICIT_ORMS || name === 'MikroORM') return;

    test('a write that bypasses tx is logged once, with its stack', async () => {
      async function forgetfulService(tx: unknown): Promise<void> {
        await orm.find(tx, shop.seat);
        await orm.find(orm.client, shop.seat);
        await sell('ann');
      }
      for (const _ of [1, 2]) await holdfast.withLock(shop.seat, forgetfulService);
      expect(await shop.sales()).toEqual(['ann', 'ann']);
      expect(shop.warnings).toEqual([
        {
          message: expect.stringContaining('bypassed'),
          stack: expect.stringContaining('forgetfulService'),
        },
      ]);
    });

    test('in strict mode, a write that bypasses tx is rejected', async () => {
      const strict = await open(followQueries({ strict: true }));
      onTestFinished(() => strict.close());
      await strict.withLock(shop.seat, async (tx) => {
        await expect(sell('alone')).rejects.toThrow();
        await expect(sellInTransaction('own transaction')).rejects.toThrow();
        await strict.outside(() => sell('outside'));
        await sell('tx', tx);
      });
      expect(await shop.sales()).toEqual(['outside', 'tx']);
    });
  });

  async function openWith(name: string) {
    const orm: Library<Foreign> = await ORMS[name]!(shop.url, POOL_SIZE);
    onTestFinished(async () => void (await orm.close()));
    const holdfast = await createHoldfast(orm.client, {
      locks: shop.locks,
      follow: followQueries(),
    });
    return { holdfast, client: orm.client };
  }

  test.each(['old', 'innocent'])(
    "Prisma doesn't merge a stale holder's batch with another (%s is first)",
    async (first) => {
      const { holdfast, client } = await openWith('Prisma');
      const turns = { old: Promise.withResolvers<void>(), innocent: Promise.withResolvers<void>() };
      const batch = (customer: keyof typeof turns) =>
        turns[customer].promise.then(() =>
          client.$transaction([
            client.sale.create({ data: { seat: shop.seat, customer } }),
            client.sale.count(),
          ]),
        );
      const innocent = batch('innocent');
      const late = shop.followReplaced(holdfast, () => {
        const old = batch('old');
        for (const turn of [turns[first as 'old'], ...Object.values(turns)]) turn.resolve();
        return old;
      });
      await Promise.all([expect(late).rejects.toMatchObject(STALE), innocent]);
      expect(await shop.sales()).toEqual(['innocent']);
    },
  );

  test('a hook that throws after the commit leaves the write in place, as it does without follow', async () => {
    const { holdfast, client } = await openWith('Sequelize');
    const work = () =>
      client.transaction(async (transaction: Foreign) => {
        await client.query(`select sell('${shop.seat}')`, { transaction });
        transaction.afterCommit(() => Promise.reject(FAILURE));
      });
    await expect(holdfast.follow(shop.seat, work)).rejects.toBe(FAILURE);
    expect(await shop.sales()).toEqual(['function']);
  });

  test('postgres.js is rejected at startup', async () => {
    await expect(openWith('postgres.js 3')).rejects.toMatchObject({ code: 'unsupported' });
  });
});
