/** Pools whose connections are held by other code. Each client has to tell the guard when it gets a connection. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Case, cases, nothing, POOL_SIZE, stayInside, waitForQueue } from '../scene.ts';

export const POOL_CASES: Case[] = cases(
  ['work that awaits', 'transactions that keep a connection'],
  {
    async 'a call gives up its lease while the application exhausts the pool'({
      db,
      client,
      other,
      a,
      selling,
      expectSales,
    }) {
      const grant = await other.locks.acquire(a);
      const waiting = db.withLock(a, selling('busy'));
      await waitForQueue(other.locks, a, 1);
      const holders = await Promise.all(
        Array.from({ length: POOL_SIZE }, () => stayInside(client.transact)),
      );
      try {
        await grant.release();
        await other.db.withLock(a, other.selling('idle'), { wait: '12s' });
      } finally {
        await Promise.all([waiting, ...holders.map((resume) => resume())]);
      }
      await expectSales('idle', 'busy');
    },
    async 'callbacks can use the pool while the application keeps one of its connections'({
      db,
      client,
      a,
    }) {
      const resume = await stayInside(client.transact);
      let runs = 0;
      const queryPool = async () => {
        runs++;
        await sleep(200);
        await db.outside(() => client.transact(async () => nothing()));
      };
      const calls = Array.from({ length: POOL_SIZE }, (_, at) =>
        db.withLock(`${a}/${at}`, queryPool, { timeLimit: '20s' }),
      );
      await Promise.all(calls).finally(resume);
      assert.equal(runs, POOL_SIZE);
    },
  },
);
