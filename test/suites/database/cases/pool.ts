/**
 * Tests pools whose connections are held by other code. These cases rely on each client telling the
 * guard when it gets a connection.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Case, cases, nothing, POOL_SIZE, stayInside, waitForQueue } from '../scene.ts';

export const POOL_CASES: Case[] = cases(
  ['async callbacks', 'transactions that keep a connection'],
  {
    async 'withLock lets another process go first if its own connection pool is exhausted'({
      holdfast,
      client,
      other,
      a,
      selling,
      expectSales,
    }) {
      const grant = await other.locks.acquire(a);
      const waiting = holdfast.withLock(a, selling('busy'));
      await waitForQueue(other.locks, a, 1);
      const holders = await Promise.all(
        Array.from({ length: POOL_SIZE }, () => stayInside(client.transact)),
      );
      try {
        await grant.release();
        await other.holdfast.withLock(a, other.selling('idle'), { waitTimeout: '12s' });
      } finally {
        await Promise.all([waiting, ...holders.map((resume) => resume())]);
      }
      await expectSales('idle', 'busy');
    },
    async 'callbacks can query the pool while the application holds one of its connections'({
      holdfast,
      client,
      a,
    }) {
      const resume = await stayInside(client.transact);
      let runs = 0;
      const queryPool = async () => {
        runs++;
        await sleep(200);
        await holdfast.outside(() => client.transact(async () => nothing()));
      };
      const calls = Array.from({ length: POOL_SIZE }, (_, at) =>
        holdfast.withLock(`${a}/${at}`, queryPool, { holdTimeout: '20s' }),
      );
      await Promise.all(calls).finally(resume);
      assert.equal(runs, POOL_SIZE);
    },
  },
);
