/** Tests calls that take several locks, and the order in which waiters are served. */
import assert from 'node:assert/strict';
import type { RejectEvent } from '../../../../packages/holdfast/src/guard/index.ts';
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
    async 'withLock accepts from 0 to 1,000 lock names'({
      holdfast,
      locks,
      a,
      selling,
      expectSales,
    }) {
      const last = `${a}/999`;
      const older = await locks.withLock(last, String);
      await holdfast.withLock([], selling('none'));
      await holdfast.withLock([last, ...listNames(a, 1_000)], selling('all'));
      await fails(holdfast.withLock(listNames(a, 1_001), selling('more')), 'resource-exhausted');
      await fails(holdfast.withFence(older, selling('stale'), { lock: last }), 'stale-token');
      await expectSales('none', 'all');
    },
    async 'when a token for several locks is rejected, onReject names the stale lock'({
      holdfast,
      open,
      locks,
      a,
      b,
    }) {
      const rejections: RejectEvent[] = [];
      const guard = await open({ locks, onReject: (rejection) => void rejections.push(rejection) });
      const older = await locks.withLock([a, b], String);
      await holdfast.withLock(b, nothing);
      await fails(guard.withFence(older, nothing, { lock: a }), 'stale-token');
      assert.equal(rejections.length, 1);
      const { resource, mark } = rejections[0]!;
      // Only `b` has a newer high-water mark. However, if the locks are in the same database, the
      // guard can see that `a` was released, and then it reports `a` with no mark.
      assert.equal(resource, mark === undefined ? a : b);
    },
    async "while withLock waits for one of its locks, it doesn't hold any that sort after it"({
      holdfast,
      other,
      a,
      b,
      selling,
      expectSales,
    }) {
      const grant = await other.locks.acquire(a);
      const both = holdfast.withLock([b, a], selling('both'));
      await waitForQueue(other.locks, a, 1);
      assert.ok(await isFree(other.locks, b));
      // `both` waits for this call to finish, so the two would deadlock if `both` held `b`.
      await holdfast.withLock(b, selling('second')).finally(grant.release);
      await both;
      await expectSales('second', 'both');
    },
    async 'if withLock fails to get one of its locks, it releases all the others'({
      holdfast,
      locks,
      other,
      a,
      b,
    }) {
      await using _ = await other.locks.acquire(b);
      await fails(
        holdfast.withLock([...listNames(a, 40), b], nothing, { waitTimeout: 0 }),
        'not-acquired',
      );
      assert.ok((await isFree(locks, `${a}/0`)) && (await isFree(locks, `${a}/9`)));
    },
    async 'withLock reacquires a lock that it lost while waiting for the next one in its list'({
      holdfast,
      other,
      a,
      b,
      selling,
      expectSales,
    }) {
      const grant = await other.locks.acquire(b);
      const both = holdfast.withLock([a, b], selling('both'));
      await waitForQueue(other.locks, b, 1);
      await other.locks.forceRelease(a, { reason: 'a test' });
      await other.holdfast.withLock(a, other.selling('first')).finally(grant.release);
      await both;
      await expectSales('first', 'both');
    },
    async 'calls with a ttl get the lock in FIFO order across processes'(scene) {
      const { other, a, expectSales } = scene;
      const grant = await other.locks.acquire(a);
      const calls = [];
      for (const [at, { holdfast, selling }] of [scene, scene, other].entries()) {
        calls.push(holdfast.withLock(a, selling(`${at}`), { ttl: '10s' }));
        await waitForQueue(other.locks, a, at + 1);
      }
      await Promise.all([grant.release(), ...calls]);
      await expectSales('0', '1', '2');
    },
  }),
  ...cases(['async callbacks'], {
    async "locking a list of names doesn't deadlock with calls that nest them in sorted order"({
      canJoin,
      holdfast,
      other,
      a,
      b,
      selling,
      expectSales,
    }) {
      for (const joins of [canJoin, false]) {
        const resume = await stayInside((stay) =>
          holdfast.withLock(a, async (tx) => {
            await stay();
            await holdfast.withLock(b, selling('nested'), joins ? { tx } : SOON);
          }),
        );
        const both = other.holdfast.withLock([a, b], other.selling('list'));
        await waitForQueue(other.locks, a, 1);
        await Promise.all([resume(), both]);
      }
      await expectSales('nested', 'list', 'nested', 'list');
    },
    async 'losing the last of many leases aborts the callback'({
      holdfast,
      locks,
      a,
      b,
      sell,
      expectSales,
    }) {
      const callback = async (tx: unknown, { signal }: { signal: AbortSignal }) => {
        await sell(tx, 'half');
        const aborted = new Promise((resolve) => signal.addEventListener('abort', resolve));
        await Promise.all([locks.forceRelease(b, { reason: 'a test' }), aborted]);
      };
      await fails(
        holdfast.withLock([...listNames(a, 40), b], callback, { ttl: '10s' }),
        'lock-lost',
      );
      await expectSales();
    },
  }),
];
