/** Conformance cases for how watches handle slow readers, compaction, and closing. */

import { expectEqual, expectHoldfastError, expectTrue } from '../../../../../test/suites/expect.ts';
import { within } from '../../../../../test/support/waiting.ts';
import type { Revision } from '../../../src/kv/model/transaction.ts';
import { type ConformanceCase, group, type KvFeature } from './suite.ts';
import type { TestStore } from './test-store.ts';

export function watchEndCases(): readonly ConformanceCase[] {
  return [
    ...group('watch: slow readers', SLOW),
    ...group('watch: compaction', COMPACTION),
    ...group('watch: end', END),
  ];
}

/** `MANY` values of `LARGE` exceed the buffers of a connection, so a stalled reader could delay other readers. */
const MANY = 25;
const LARGE = new Uint8Array(512 * 1_024);

const SLOW = [
  {
    name: 'a reader that falls far behind gets all events in order',
    run: async (store: TestStore) => {
      const base = await store.revision();
      const watch = store.kv.watch({ ...store.everything, startRevision: base + 1 });
      await within(watch.created, 'the watch to be created');
      for (let i = 0; i < MANY; i++) await store.put('big', LARGE);
      const last = await store.put('last', '');
      const seen: Revision[] = [];
      for await (const batch of watch) {
        seen.push(...batch.events.map(({ kv }) => kv.modRevision));
        if (seen.at(-1) === last) break;
      }
      expectEqual(
        seen,
        Array.from({ length: MANY + 1 }, (_, i) => base + 1 + i),
      );
    },
  },
  {
    name: 'a slow reader delays neither other readers nor writers',
    run: async (store: TestStore) => {
      await using slow = store.kv.watch(store.everything);
      await within(slow.created, 'the watch to be created');
      const quick = await store.watch();
      for (let i = 0; i < MANY; i++) await store.put('big', LARGE);
      expectEqual((await quick.take(MANY)).length, MANY);
    },
  },
];

const COMPACTION = [
  {
    name: 'a watch from below the compact revision ends with compacted, and the error has that revision',
    needs: ['compaction'] as readonly KvFeature[],
    run: async (store: TestStore) => {
      const base = await store.revision();
      for (let i = 1; i <= 5; i++) await store.put('a', String(i));
      await store.kv.compact(base + 4);
      for (const startRevision of [base + 1, base + 3]) {
        const follower = store.startWatch({ startRevision });
        const error = expectHoldfastError(await follower.failure(), 'compacted');
        expectEqual(error.details.compactRevision, base + 4);
        expectEqual(follower.events.length, 0);
      }
    },
  },
  {
    name: 'a watch from the compact revision gets the put of that revision',
    needs: ['compaction'] as readonly KvFeature[],
    run: async (store: TestStore) => {
      const base = await store.revision();
      for (let i = 1; i <= 4; i++) await store.put('a', String(i));
      await store.kv.compact(base + 3, { physical: true });
      const follower = await store.watch({ startRevision: base + 3 });
      expectEqual(store.describe(await follower.take(2), base), ['put a=3 @3', 'put a=4 @4']);
    },
  },
  {
    name: 'a watch from the compact revision gets the delete of that revision',
    needs: ['compaction'] as readonly KvFeature[],
    run: async (store: TestStore) => {
      const base = await store.revision();
      await store.put('a', '1');
      await store.put('b', '1');
      await store.remove(['a', 'c']);
      await store.put('c', '1');
      await store.kv.compact(base + 3, { physical: true });
      const follower = await store.watch({ startRevision: base + 3, prevKv: true });
      const events = await follower.take(3);
      expectEqual(store.describe(events, base), ['delete a @3', 'delete b @3', 'put c=1 @4']);
    },
  },
  {
    name: 'a watch from the compact revision gets later deletes, and none from before it',
    needs: ['compaction'] as readonly KvFeature[],
    run: async (store: TestStore) => {
      const base = await store.revision();
      await store.put('a', '1');
      await store.remove('a');
      await store.put('b', '1');
      await store.put('a', '2');
      await store.remove('a');
      await store.kv.compact(base + 3, { physical: true });
      const follower = await store.watch({ startRevision: base + 3 });
      const expected = ['put b=1 @3', 'put a=2 @4', 'delete a @5'];
      expectEqual(store.describe(await follower.take(3), base), expected);
    },
  },
  {
    name: 'a running watch that has caught up is not disturbed by compaction',
    needs: ['compaction'] as readonly KvFeature[],
    run: async (store: TestStore) => {
      const base = await store.revision();
      const follower = await store.watch({ prevKv: true });
      for (let i = 1; i <= 10; i++) {
        await store.put('a', String(i));
        await follower.take(i);
        await store.kv.compact(base + i, { physical: true });
      }
      await store.remove('a');
      const events = await follower.take(11);
      expectEqual(store.describe(events.slice(9), base), ['put a=10 @10', 'delete a @11']);
    },
  },
  {
    name: 'a compaction ends a watch that is catching up with compacted, or the watch gets all events',
    needs: ['compaction'] as readonly KvFeature[],
    run: async (store: TestStore) => {
      const base = await store.revision();
      const names = Array.from({ length: 100 }, (_, i) => `k${i}`);
      for (let round = 0; round < 60; round++) {
        await store.run(...names.map((name) => store.putOp(name, String(round))));
      }
      await using watch = store.kv.watch({ ...store.everything, startRevision: base + 1 });
      const batches = watch[Symbol.asyncIterator]();
      const first = await within(batches.next(), 'the first batch');
      expectEqual(first.value.events[0].kv.modRevision, base + 1);
      await store.kv.compact(base + 60, { physical: true });
      let told: Revision = first.value.events.at(-1).kv.modRevision;
      try {
        while (told < base + 60) {
          const { value } = await within(batches.next(), 'the next batch');
          for (const { kv } of value.events) {
            expectTrue(kv.modRevision === told || kv.modRevision === told + 1, 'there is no gap');
            told = kv.modRevision;
          }
        }
      } catch (error) {
        const { details } = expectHoldfastError(error, 'compacted');
        expectEqual(details.compactRevision, base + 60);
      }
    },
  },
];

const END = [
  {
    name: 'close stops the iteration without an error, even while the reader is waiting',
    run: async (store: TestStore) => {
      const follower = await store.watch();
      await store.put('a', '1');
      await follower.take(1);
      await follower.close();
      await follower.finished();
      expectEqual(follower.events.length, 1);
    },
  },
  {
    name: 'a closed watch stops receiving events, and closing twice is safe',
    run: async (store: TestStore) => {
      const watch = store.kv.watch(store.everything);
      await within(watch.created, 'the watch to be created');
      await watch.close();
      await watch.close();
      await store.put('a', '1');
      const batches = [];
      for await (const batch of watch) batches.push(batch);
      expectEqual(batches, []);
    },
  },
  {
    name: 'leaving the loop closes the watch',
    run: async (store: TestStore) => {
      const watch = store.kv.watch(store.everything);
      await within(watch.created, 'the watch to be created');
      await store.put('a', '1');
      for await (const batch of watch) if (batch.events.length > 0) break;
      const again = await within(watch[Symbol.asyncIterator]().next(), 'the closed watch');
      expectEqual(again.done, true);
    },
  },
  {
    name: 'aborting the signal of a watch ends it with cancelled',
    run: async (store: TestStore) => {
      const controller = new AbortController();
      const watch = store.kv.watch(store.everything, { signal: controller.signal });
      await within(watch.created, 'the watch to be created');
      const next = watch[Symbol.asyncIterator]().next();
      controller.abort();
      const error = await within(
        next.then(
          () => undefined,
          (reason: unknown) => reason,
        ),
        'the aborted watch to end',
      );
      expectHoldfastError(error, 'cancelled');
    },
  },
  {
    name: 'a watch whose signal is already aborted is refused with cancelled',
    run: async (store: TestStore) => {
      const watch = store.kv.watch(store.everything, { signal: AbortSignal.abort() });
      const next = watch[Symbol.asyncIterator]().next();
      const reason = await next.then(
        () => undefined,
        (error: unknown) => error,
      );
      expectHoldfastError(reason, 'cancelled');
    },
  },
  {
    name: 'a refused watch causes no unhandled rejection if `created` is not awaited',
    run: async (store: TestStore) => {
      const watch = store.kv.watch(store.where(['b', 'a']));
      await within(watch.close(), 'the refused watch to close');
      await store.put('a', '1');
    },
  },
];
