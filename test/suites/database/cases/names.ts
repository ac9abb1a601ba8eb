/** Several names in one call, and the order of waiters. */
import assert from 'node:assert/strict';
import type { RefusalEvent } from '../../../../packages/holdfast/src/guard/index.ts';
import {
  type Case,
  cases,
  fails,
  isFree,
  nothing,
  SOON,
  stayInside,
  waitForQueue,
} from '../scene.ts';

const listNames = (prefix: string, length: number) =>
  Array.from({ length }, (_, at) => `${prefix}/${at}`);

export const NAME_CASES: Case[] = [
  ...cases([], {
    async 'a call takes from 0 to 1,000 names'({ db, hf, a, selling, expectSales }) {
      const last = `${a}/999`;
      const older = await hf.lock(last).run(String);
      await db.withLock([], selling('none'));
      await db.withLock([last, ...listNames(a, 1_000)], selling('all'));
      await fails(db.withLock(listNames(a, 1_001), selling('more')), 'resource-exhausted');
      await fails(db.enter(older, selling('stale'), { lock: last }), 'stale');
      await expectSales('none', 'all');
    },
    async 'the refusal of several names tells which one is stale'({ db, open, hf, a, b }) {
      const refusals: RefusalEvent[] = [];
      const guard = await open({ hf, onRefuse: (refusal) => void refusals.push(refusal) });
      const older = await hf.locks([a, b]).run(String);
      await db.withLock(b, nothing);
      await fails(guard.enter(older, nothing, { lock: a }), 'stale');
      assert.equal(refusals.length, 1);
      const { resource, mark } = refusals[0]!;
      // Only `b` has a newer mark. An engine in the same database needs no mark to know that `a` was released.
      assert.equal(resource, mark === undefined ? a : b);
    },
    async 'a call that waits for one name holds no later one'({
      db,
      other,
      a,
      b,
      selling,
      expectSales,
    }) {
      const grant = await other.hf.lock(a).acquire();
      const both = db.withLock([b, a], selling('both'));
      await waitForQueue(other.hf, a, 1);
      assert.ok(await isFree(other.hf, b));
      // `both` waits until this call has ended, so it would block this call for ever if it held `b`.
      await db.withLock(b, selling('second')).finally(grant.release);
      await both;
      await expectSales('second', 'both');
    },
    async 'a call that does not get one of many names keeps none'({ db, hf, other, a, b }) {
      await using _ = await other.hf.lock(b).acquire();
      await fails(db.withLock([...listNames(a, 40), b], nothing, { wait: 0 }), 'not-acquired');
      assert.ok((await isFree(hf, `${a}/0`)) && (await isFree(hf, `${a}/9`)));
    },
    async 'a name that is lost during the wait for a later one is taken again'({
      db,
      other,
      a,
      b,
      selling,
      expectSales,
    }) {
      const grant = await other.hf.lock(b).acquire();
      const both = db.withLock([a, b], selling('both'));
      await waitForQueue(other.hf, b, 1);
      await other.hf.lock(a).forceRelease({ reason: 'a test' });
      await other.db.withLock(a, other.selling('first')).finally(grant.release);
      await both;
      await expectSales('first', 'both');
    },
    async 'calls with a ttl keep their order across processes'(scene) {
      const { other, a, expectSales } = scene;
      const grant = await other.hf.lock(a).acquire();
      const calls = [];
      for (const [at, { db, selling }] of [scene, scene, other].entries()) {
        calls.push(db.withLock(a, selling(`${at}`), { ttl: '10s' }));
        await waitForQueue(other.hf, a, at + 1);
      }
      await Promise.all([grant.release(), ...calls]);
      await expectSales('0', '1', '2');
    },
  }),
  ...cases(['work that awaits'], {
    async 'a list of names does not deadlock with calls that nest in sorted order'({
      canJoin,
      db,
      other,
      a,
      b,
      selling,
      expectSales,
    }) {
      for (const joins of [canJoin, false]) {
        const goOn = await stayInside((stay) =>
          db.withLock(a, async (tx) => {
            await stay();
            await db.withLock(b, selling('nested'), joins ? { tx } : SOON);
          }),
        );
        const both = other.db.withLock([a, b], other.selling('list'));
        await waitForQueue(other.hf, a, 1);
        await Promise.all([goOn(), both]);
      }
      await expectSales('nested', 'list', 'nested', 'list');
    },
    async 'the loss of the last of many leases stops the work'({
      db,
      hf,
      a,
      b,
      sell,
      expectSales,
    }) {
      const work = async (tx: unknown, { signal }: { signal: AbortSignal }) => {
        await sell(tx, 'half');
        const aborted = new Promise((resolve) => signal.addEventListener('abort', resolve));
        await Promise.all([hf.lock(b).forceRelease({ reason: 'a test' }), aborted]);
      };
      await fails(
        db.withLock([...listNames(a, 40), b], work, { ttl: '10s' }),
        'grant-lost',
        'unknown',
      );
      await expectSales();
    },
  }),
];
