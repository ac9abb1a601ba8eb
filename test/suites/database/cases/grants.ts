/**
 * Tests `withFence` and `fence`. A serialized grant stands in for a paused process, because it
 * never notices that its lock was lost.
 */
import assert from 'node:assert/strict';
import { type Case, cases, fails, nothing, SOON, stayInside } from '../scene.ts';

export const GRANT_CASES: Case[] = [
  ...cases([], {
    async 'a single-use token can only commit once'({ holdfast, locks, a, selling, expectSales }) {
      await using grant = await locks.acquire(a);
      await holdfast.withFence(grant, selling('first'), { rule: 'single-use' });
      await fails(
        holdfast.withFence(grant, selling('second'), { rule: 'single-use' }),
        'stale-token',
      );
      await expectSales('first');
    },
  }),
  ...cases(['fencing your own transaction'], {
    async "fence rejects a stale token in the application's own transaction"({
      holdfast,
      locks,
      client,
      a,
      sell,
      expectSales,
    }) {
      const sellWith = (grant: string, customer: string) =>
        client.transact(async (tx) => {
          await holdfast.fence(grant, { tx, lock: a });
          await sell(tx, customer);
        });
      const stale = await locks.withLock(a, String);
      await locks.withLock(a, (grant) => sellWith(String(grant), 'new'));
      await fails(sellWith(stale, 'old'), 'stale-token');
      await expectSales('new');
    },
  }),
  ...cases(['readers'], {
    async "a read grant can't write, and fences off older writers"({
      open,
      locks,
      a,
      selling,
      expectSales,
    }) {
      const holdfast = await open({ locks, kind: 'read-write-lock' });
      const writer = await locks.readWriteLock(a).acquire('write');
      const older = String(writer);
      await writer.release();
      await using reader = await locks.readWriteLock(a).acquire('read');
      await holdfast.withFence(reader, nothing);
      await assert.rejects(holdfast.withFence(reader, selling('reader')));
      await fails(holdfast.withFence(older, selling('older'), { lock: a }), 'stale-token');
      await expectSales();
    },
  }),
  ...cases(['evicting an older holder'], {
    async "a new holder aborts an older holder's open transaction"({
      holdfast,
      open,
      locks,
      a,
      sell,
      selling,
      expectSales,
    }) {
      // The idle timeout is long so that only the new holder can abort this transaction in time.
      const patient = await open({ locks, idleTimeout: '5m' });
      const grant = await locks.acquire(a);
      const resume = await stayInside((stay) =>
        patient.withFence(String(grant), (tx) => Promise.resolve(sell(tx, 'old')).then(stay), {
          lock: a,
        }),
      );
      await grant.release();
      await holdfast.withLock(a, selling('new'), SOON);
      await assert.rejects(resume());
      await expectSales('new');
    },
  }),
  ...cases(['async callbacks'], {
    async "a holder's transaction can't be aborted by a call with an older token or the same token"({
      holdfast,
      locks,
      other,
      a,
      sell,
      expectSales,
    }) {
      const older = await locks.withLock(a, String);
      await using grant = await locks.acquire(a);
      const resume = await stayInside((stay) =>
        holdfast.withFence(grant, (tx) => stay().then(() => sell(tx, 'holder'))),
      );
      const intrude = (text: string) =>
        other.holdfast.withFence(text, other.selling('intruder'), { lock: a, waitTimeout: 0 });
      await Promise.all(
        [older, String(grant)].map((text) =>
          assert.rejects(intrude(text), { outcome: 'rejected' }),
        ),
      );
      await resume();
      await expectSales('holder');
    },
  }),
];
