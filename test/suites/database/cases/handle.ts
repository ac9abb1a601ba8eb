/** Tests the `holdfast` object's options, client, console, and shutdown. */
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { openMemoryBackend } from '../../../../packages/holdfast/src/backend/memory.ts';
import { connect } from '../../../../packages/holdfast/src/index.ts';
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

export const HANDLE_CASES: Case[] = [
  ...cases([], {
    async 'createHoldfast passes its options to the lock client that it opens'({
      open,
      locksUrl,
      locks,
      a,
      selling,
    }) {
      const held: string[] = [];
      const observer = { onHoldEnd: ({ name }: { name: string }) => held.push(name) };
      const holdfast = await open({
        locks: locksUrl,
        namespace: `${a}/`,
        ttl: '20s',
        observer,
        log: nothing,
      });
      await holdfast.withLock('one', selling('ann'));
      assert.deepEqual(held, ['one']);
      const grant = await holdfast.locks.acquire('two');
      assert.deepEqual([grant.session.ttlMs, await isFree(locks, `${a}/two`)], [20_000, false]);
      const handler = holdfast.console({ path: '/locks', authorize: () => false });
      assert.equal((await handler(new Request('http://shop/locks'))).status, 403);
      await holdfast.close();
      assert.equal(grant.held, false);
      await fails(holdfast.withLock('one', selling('late')), 'closed');
    },
    async "the context option's AsyncLocalStorage holds tx, except inside outside()"({
      open,
      locks,
      a,
    }) {
      const context = new AsyncLocalStorage();
      const holdfast = await open({ locks, context });
      await holdfast.withLock(a, (tx) => {
        assert.ok(context.getStore() === tx);
        assert.ok(holdfast.outside(() => context.getStore() === undefined));
      });
      context.disable();
    },
    async 'createHoldfast rejects options that would have no effect'({ open, locks }) {
      for (const options of [{ ttl: '5s' }, { namespace: 'a/' }, { idleTimeout: 0 }])
        await fails(open({ locks, ...options }), 'invalid-argument');
    },
    async "each method rejects a misspelled option or a callback that isn't a function"({
      holdfast,
      locks,
      a,
      b,
    }) {
      await using grant = await locks.acquire(a);
      const wrong = { timeout: '5s' } as never;
      for (const call of [
        () => holdfast.withLock(b, nothing, wrong),
        () => holdfast.withLock(b, wrong),
        () => holdfast.withFence(grant, nothing, wrong),
        () => holdfast.withFence(grant, wrong),
        () => holdfast.fence(grant, wrong),
        async () => holdfast.outside(wrong),
        () => holdfast.close(wrong),
      ])
        await fails(call(), 'invalid-argument');
    },
    async 'createHoldfast throws backend-mismatch if the database was used with another lock backend'({
      holdfast,
      open,
      a,
      selling,
    }) {
      await holdfast.withLock(a, selling('ann'));
      await using backend = openMemoryBackend();
      await using locks = await connect(backend);
      await fails(open({ locks }), 'backend-mismatch');
    },
    async 'the warning about an unused tx is logged only once'({
      open,
      locksUrl,
      a,
      b,
      c,
      selling,
    }) {
      const warnings: unknown[] = [];
      const holdfast = await open({
        locks: locksUrl,
        log: (_, text, { name }) => /didn't use its tx/.test(text) && warnings.push(name),
      });
      await holdfast.withLock(a, selling('ann'));
      for (const name of [b, c]) await holdfast.withLock(name, nothing);
      assert.deepEqual(warnings, [b]);
    },
    async "close doesn't close a lock client that the application passed in"({
      open,
      locks,
      other,
      a,
      b,
      selling,
      expectSales,
    }) {
      const holdfast = await open({ locks });
      await holdfast.withLock(b, selling('first'));
      await using _ = await other.locks.acquire(a);
      const waiting = assert.rejects(holdfast.withLock(a, selling('late')), { code: 'closed' });
      await waitForQueue(locks, a, 1);
      await Promise.all([holdfast.close(), waiting]);
      await (await open({ locks })).withLock(b, selling('second'));
      await expectSales('first', 'second');
    },
  }),
  ...cases(['async callbacks'], {
    async 'a drain waits for running callbacks and their nested calls'({
      open,
      locks,
      locksUrl,
      a,
      b,
      selling,
      expectSales,
    }) {
      for (const options of [{ locks }, { locks: locksUrl, log: nothing }]) {
        const holdfast = await open(options);
        const resume = await stayInside((stay) =>
          holdfast.withLock(a, () => stay().then(() => holdfast.withLock(b, selling('ann')))),
        );
        await Promise.all([holdfast.close({ drain: '5m' }), resume()]);
      }
      await expectSales('ann', 'ann');
    },
    async 'close without a drain immediately rolls back a running callback'({
      holdfast,
      open,
      locks,
      a,
      sell,
      selling,
      expectSales,
    }) {
      const closing = await open({ locks });
      await using grant = await locks.acquire(a);
      const resume = await stayInside((stay) =>
        closing.withFence(grant, (tx) => Promise.resolve(sell(tx, 'half')).then(stay)),
      );
      await closing.close();
      await holdfast.withFence(grant, selling('next'), SOON);
      await fails(resume(), 'closed');
      await expectSales('next');
    },
  }),
];
