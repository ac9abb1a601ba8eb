/** Tests how a `withLock` callback commits, and everything that can abort it. */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { againIfLate, eventually } from '#support/waiting.ts';
import { TRY_TIMEOUT_MS } from '../../../../packages/holdfast/src/client/session/requests.ts';
import { type Case, cases, FAILURE, fails, isFree, nothing, SOON, stayInside } from '../scene.ts';

export const CALLBACK_CASES: Case[] = [
  ...cases([], {
    async 'the callback gets a transaction and a signal from both withLock and withFence'({
      holdfast,
      locks,
      a,
      sell,
      expectSales,
    }) {
      const callback = (tx: unknown, context: { signal: AbortSignal }) => {
        assert.deepEqual([Object.keys(context), context.signal.aborted], [['signal'], false]);
        return sell(tx, 'ann');
      };
      await holdfast.withLock(a, callback);
      await locks.withLock(a, (grant) => holdfast.withFence(grant, callback));
      await expectSales('ann', 'ann');
    },
    async 'an error in the callback reaches the caller and releases the lock'({
      holdfast,
      locks,
      a,
    }) {
      const fail = (): never => {
        throw FAILURE;
      };
      await assert.rejects(holdfast.withLock(a, fail), (error) => error === FAILURE);
      assert.ok(await isFree(locks, a));
    },
    async 'withLock acquires an uncontended lock even with waitTimeout: 0'({
      holdfast,
      a,
      selling,
      expectSales,
    }) {
      await againIfLate(TRY_TIMEOUT_MS, () =>
        holdfast.withLock(a, selling('tried'), { waitTimeout: 0 }),
      );
      await expectSales('tried');
    },
    async 'withLock stops waiting when its waitTimeout expires or its signal aborts'({
      holdfast,
      other,
      a,
      selling,
      expectSales,
    }) {
      await using _ = await other.locks.acquire(a);
      await fails(holdfast.withLock(a, selling('late'), { waitTimeout: 0 }), 'not-acquired');
      const controller = new AbortController();
      const options = { signal: controller.signal, onWait: () => controller.abort() };
      await assert.rejects(holdfast.withLock(a, selling('late'), options), { code: 'cancelled' });
      await expectSales();
    },
  }),
  ...cases(['async callbacks'], {
    async "concurrent buyers can't sell the same seat twice"({
      holdfast,
      client,
      a,
      sell,
      expectSales,
      open,
      other,
    }) {
      const buy = async (tx: unknown) =>
        (await client.countSales(tx, a)) === 0 && (await sell(tx, 'ann'));
      const second = await open({ locks: other.locks });
      await Promise.all([holdfast, second, holdfast, second].map((one) => one.withLock(a, buy)));
      await expectSales('ann');
    },
    async "a failed callback is rolled back, and tasks that it left running can't write"({
      holdfast,
      a,
      sell,
      expectSales,
    }) {
      let late!: () => Promise<unknown>;
      const callback = async (tx: unknown) => {
        await sell(tx, 'half');
        late = await stayInside((stay) => stay().then(() => sell(tx, 'late')));
        throw FAILURE;
      };
      await assert.rejects(holdfast.withLock(a, callback), FAILURE);
      await holdfast.withLock(a, () => assert.rejects(late()));
      await expectSales();
    },
    async "an aborted callback can't write anymore, but keeps its locks until it settles"({
      canJoin,
      holdfast,
      locks,
      a,
      b,
      sell,
      selling,
      expectSales,
    }) {
      const controller = new AbortController();
      let seen: unknown[] = [];
      const callback = async (tx: unknown, { signal }: { signal: AbortSignal }) => {
        await (canJoin ? holdfast.withLock(b, selling('half'), { tx }) : sell(tx, 'half'));
        controller.abort();
        const [late] = await Promise.allSettled([pause(200).then(() => sell(tx, 'late'))]);
        seen = [signal.aborted, late.status, await isFree(locks, a), await isFree(locks, b)];
      };
      const names = canJoin ? a : [a, b];
      await fails(holdfast.withLock(names, callback, { signal: controller.signal }), 'cancelled');
      assert.deepEqual(seen, [true, 'rejected', false, false]);
      await holdfast.withLock([a, b], selling('next'), SOON);
      await expectSales('next');
    },
    async 'holdTimeout releases the locks and the connection of a hung callback'({
      canJoin,
      sell,
      holdfast,
      a,
      b,
      selling,
      expectSales,
    }) {
      const hang = async (tx: unknown) => {
        await (canJoin ? holdfast.withLock(b, selling('hung'), { tx }) : sell(tx, 'hung'));
        await new Promise(nothing);
      };
      for (const _ of [1, 2, 3])
        await fails(
          holdfast.withLock(a, hang, { holdTimeout: '200ms', ...SOON }),
          'deadline-exceeded',
        );
      await holdfast.withLock([a, b], selling('next'), SOON);
      await expectSales('next');
    },
    async 'tryWithLock skips its callback while another process or an earlier call has the lock'({
      holdfast,
      other,
      a,
      b,
      selling,
      expectSales,
    }) {
      for (const holder of [other.holdfast, holdfast]) {
        const resume = await stayInside((stay) => holder.withLock(b, stay));
        assert.deepEqual(await holdfast.tryWithLock(b, selling('busy')), { ran: false });
        assert.deepEqual(await holdfast.tryWithLock([a, b], selling('busy')), { ran: false });
        await resume();
      }
      assert.equal((await holdfast.tryWithLock([a, b], selling('free'))).ran, true);
      await expectSales('free');
    },
    async "tryWithLock throws its callback's not-acquired error"({ holdfast, other, a, b }) {
      const grant = await other.locks.acquire(b);
      const takeOther = () => holdfast.locks.acquire(b, { waitTimeout: 0 });
      await fails(holdfast.tryWithLock(a, takeOther), 'not-acquired');
      await grant.release();
    },
    async "holdTimeout cancels a statement that's still running"({
      holdfast,
      client,
      a,
      sell,
      selling,
      expectSales,
    }) {
      const callback = async (tx: unknown) => {
        await sell(tx, 'hung');
        await client.sleep(tx, a);
      };
      await fails(holdfast.withLock(a, callback, { holdTimeout: '500ms' }), 'deadline-exceeded');
      await holdfast.withLock(a, selling('next'), SOON);
      await expectSales('next');
    },
    async "a callback whose lock was force-released can't write or block the next holder"({
      holdfast,
      locks,
      other,
      a,
      sell,
      expectSales,
    }) {
      const resume = await stayInside((stay) =>
        holdfast.withLock(a, async (tx) => {
          await sell(tx, 'half');
          await stay();
          await sell(tx, 'late');
        }),
      );
      await locks.forceRelease(a, { reason: 'a test' });
      await other.holdfast.withLock(a, other.selling('next'), SOON);
      await assert.rejects(resume(), { outcome: 'rejected' });
      await expectSales('next');
    },
    async 'withLock waits for its callback to settle even if the server kills the transaction'({
      holdfast,
      client,
      a,
      sell,
      selling,
      expectSales,
    }) {
      let hasEnded = false;
      const callback = async (tx: unknown) => {
        await sell(tx, 'half');
        await client.cut(tx, a);
        await pause(200);
        hasEnded = true;
      };
      // Some clients only notice the lost connection when they commit, so the outcome depends on
      // the client.
      await assert.rejects(holdfast.withLock(a, callback), { code: 'unavailable' });
      assert.ok(hasEnded);
      await holdfast.withLock(a, selling('next'), SOON);
      await expectSales('next');
    },
    async 'onWait and waitTimeout also apply when the lock is held by the same process'({
      holdfast,
      a,
      selling,
    }) {
      const resume = await stayInside((stay) => holdfast.withLock(a, stay));
      await fails(holdfast.withLock(a, selling('late'), { waitTimeout: 0 }), 'not-acquired');
      let ahead = 0;
      const next = holdfast.withLock(a, selling('next'), {
        onWait: (report) => ({ ahead } = report),
      });
      await eventually(() => ahead === 1, 'the report');
      await Promise.all([resume(), next]);
    },
  }),
];

/** These cases fail if the process doesn't get the CPU for a couple of seconds. */
export const REAL_TIME_CASES: Case[] = cases(['async callbacks'], {
  async 'a callback that awaits a slow service keeps its lock past idleTimeout and waitTimeout'({
    open,
    locks,
    other,
    a,
    sell,
    expectSales,
  }) {
    const holdfast = await open({ locks, idleTimeout: '3s' });
    const resume = await stayInside((stay) =>
      holdfast.withLock(a, (tx) => stay().then(() => sell(tx, 'slow')), { waitTimeout: '3s' }),
    );
    const next = other.holdfast.withLock(a, other.selling('next'));
    await pause(3_500);
    await Promise.all([resume(), next]);
    await expectSales('slow', 'next');
  },
});
