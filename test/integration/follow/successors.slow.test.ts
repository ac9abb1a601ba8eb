/**
 * Tests successors that read from a snapshot. A follower's transactions don't update the high-water
 * mark, so PostgreSQL doesn't report a conflict if one of them commits after the snapshot was taken.
 */

import type pg from 'pg';
import { describe, expect, test } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import { createHoldfast } from '../../../packages/holdfast/src/database/postgres/index.ts';
import { INSERT, outcomeOf, transact, useShop } from './shop.ts';

const LEVELS = ['repeatable read', 'serializable'] as const;

for (const backend of ['a directory', 'the same database'] as const)
  describe.skipIf(!hasPostgres).each(LEVELS)(`with locks in ${backend}, at %s`, (isolation) => {
    const shop = useShop(backend);
    const begin = `begin isolation level ${isolation}`;

    async function book(tx: pg.ClientBase): Promise<void> {
      const { rowCount } = await tx.query('select from sales where seat = $1', [shop.seat]);
      if (rowCount === 0) await tx.query(INSERT, [shop.seat, 'new']);
    }

    /**
     * Leaves a follower's sale uncommitted, and releases its lock. The sale commits once `succeed`
     * has called `commit`, which it must do after taking its snapshot.
     */
    async function sellLate(
      succeed: (commit: () => Promise<unknown>) => Promise<unknown>,
      kind: 'lock' | 'read-write-lock' = 'lock',
    ): Promise<void> {
      const { holdfast, pool, sell } = await shop.open({ kind });
      const { seat: lock, locks } = shop;
      const grant = await (kind === 'lock'
        ? locks.acquire(lock)
        : locks.readWriteLock(lock).acquire('write'));
      const [sold, mayCommit] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
      const callback = () =>
        transact(pool, async (tx) => {
          await sell('old', tx);
          sold.resolve();
          await mayCommit.promise;
        });
      const following = holdfast.follow({ grant: String(grant) }, callback, { lock });
      await sold.promise;
      await grant.release();
      await succeed(() => {
        mayCommit.resolve();
        return following;
      });
    }

    /** Waits in the database, because the successor only gives the follower a second to commit. */
    async function awaitBlockedSuccessor(): Promise<void> {
      await shop.owner.query(`do $$ begin
        while not exists (select from pg_locks where locktype = 'advisory' and not granted) loop
          perform pg_sleep(0.005);
        end loop;
      end $$`);
    }

    test.each([
      ['has a spare connection', 4],
      ['has no spare connection', 1],
    ])(
      "`fence` rejects a snapshot that misses a follower's write, and accepts a retry, if the pool %s",
      async (_, max) => {
        const pool = shop.openPool({ max });
        const holdfast = await shop.openWithoutFollow(pool);
        await sellLate((commit) =>
          shop.locks.withLock(shop.seat, async (grant) => {
            const callback = async (tx: pg.PoolClient) => {
              await tx.query('select 1');
              await commit();
              await holdfast.fence(grant, { tx });
              await book(tx);
            };
            const attempt = () => outcomeOf(transact(pool, callback, begin));
            const outcomes = [await attempt(), await attempt()];
            expect([outcomes, await shop.sales()]).toEqual([['conflict', 'ok'], ['old']]);
          }),
        );
      },
    );

    test('control: without `fence`, that snapshot sells the seat again', async () => {
      await sellLate((commit) =>
        transact(
          shop.openPool(),
          (tx) =>
            tx
              .query('select 1')
              .then(commit)
              .then(() => book(tx)),
          begin,
        ),
      );
      expect(await shop.sales()).toEqual(['old', 'new']);
    });

    test.each(['withLock', 'withFence'])(
      '`%s` sees a write that a follower commits while the call is waiting for it',
      async (method) => {
        const { locks, seat } = shop;
        await using holdfast = await createHoldfast(shop.openPool(), { locks, isolation });
        await sellLate((commit) =>
          Promise.all([
            awaitBlockedSuccessor().then(commit),
            method === 'withLock'
              ? holdfast.withLock(seat, book)
              : locks.withLock(seat, (grant) => holdfast.withFence(grant, book)),
          ]),
        );
        expect(await shop.sales()).toEqual(['old']);
      },
    );

    test('a reader sees a write that a follower commits while the reader is waiting for it', async () => {
      const { locks, seat } = shop;
      const kind = 'read-write-lock';
      await using holdfast = await createHoldfast(shop.openPool(), { locks, isolation, kind });
      const read = (tx: pg.PoolClient) => tx.query('select from sales where seat = $1', [seat]);
      await sellLate(async (commit) => {
        const [{ rowCount }] = await Promise.all([
          locks.readWriteLock(seat).withReadLock((grant) => holdfast.withFence(grant, read)),
          awaitBlockedSuccessor().then(commit),
        ]);
        expect(rowCount).toBe(1);
      }, kind);
    });

    test('plain SQL is rejected until the token has been checked at read committed', async () => {
      const { holdfast, pool } = await shop.open();
      await holdfast.follow(shop.seat, () => {});
      await shop.locks.withLock(shop.seat, async ({ token }) => {
        const fence = (rule: string) => (tx: pg.PoolClient) =>
          tx.query('select holdfast_guard.fence($1, $2, $3)', [shop.seat, token, rule]);
        expect(await outcomeOf(transact(pool, fence('reusable'), begin))).toBe('HF010');
        await transact(pool, fence('fence'));
        expect(await outcomeOf(transact(pool, fence('reusable'), begin))).toBe('ok');
      });
    });
  });
