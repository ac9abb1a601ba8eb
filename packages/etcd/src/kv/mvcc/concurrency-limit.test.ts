/**
 * Tests that small requests that need a lot of memory run a few at a time, and don't hold that
 * memory while they wait.
 */
import { expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { type Clock, ManualClock } from '../../../../holdfast/src/base/clock.ts';
import type { OrderedTable } from '../../../../holdfast/src/storage/table/ordered-table.ts';
import { embeddedOptions } from '../embedded-options.ts';
import { MemoryStore } from '../memory/store.ts';
import { LocalKv } from './local-kv.ts';

const LEASE = 7n;
const REVISIONS = 30;
const NONE = { key: utf8('none') };

/** Counts the snapshots that keep replaced records in memory. */
class CountingStore extends MemoryStore {
  #held = 0;
  heldMost = 0;

  constructor() {
    super();
    const table = this.committed as OrderedTable;
    const take = table.snapshot.bind(table);
    table.snapshot = () => {
      const snapshot = take();
      const { release } = snapshot;
      this.heldMost = Math.max(this.heldMost, ++this.#held);
      return Object.assign(snapshot, {
        release: () => {
          this.#held--;
          release();
        },
      });
    };
  }
}

/** Each reading of this clock takes so long that the event loop runs after every step of a read. */
function slowClock(): Clock {
  let nowMs = 0;
  return { now: () => nowMs++, wall: () => 0, uptime: () => 0, wakeAt: () => () => {} };
}

async function open(clock: Clock, store = new MemoryStore()): Promise<LocalKv> {
  const options = embeddedOptions({ clock }, 1_000);
  const kv = await LocalKv.open({ ...options, store, term: 1n });
  await kv.grantLease({ id: LEASE, ttlMs: 1e9 });
  for (let i = 0; i < REVISIONS; i++) {
    const keys = Array.from({ length: 100 }, (_, k) => utf8(`k${i}/${k}`));
    await kv.txn({ success: keys.map((key) => ({ type: 'put', key, lease: LEASE })) });
  }
  return kv;
}

const few = (revision: number) => ({ key: utf8('n'), end: utf8('o'), limit: 1, revision });
const REQUESTS: Readonly<Record<string, (kv: LocalKv, revision: number) => Promise<unknown>>> = {
  'ranges at earlier revisions': (kv, revision) => kv.range(few(revision)),
  'single keys at earlier revisions': (kv, revision) => kv.range({ ...NONE, revision }),
  'transactions that read them': (kv, revision) =>
    kv.txn({ success: [{ type: 'range', ...few(revision) }] }),
  'checksums of earlier revisions': (kv, revision) => kv.hash(revision),
};

test.each(Object.keys(REQUESTS))('%s take only a few snapshots at a time', async (name) => {
  const store = new CountingStore();
  const kv = await open(slowClock(), store);
  const revisions = Array.from({ length: 20 }, (_, i) => 2 + i);
  await Promise.all(revisions.map((revision) => REQUESTS[name]!(kv, revision)));
  expect(store.heldMost).toBeLessThan(8);
  await kv.close();
});

test('a request that is given up while it waits ends at once', async () => {
  const kv = await open(new ManualClock());
  const giveUp = new AbortController();
  const ended: string[] = [];
  const reads = [2, 3, 4].map((revision, i) =>
    kv.range(few(revision), i === 2 ? giveUp : {}).then(
      () => ended.push('answered'),
      ({ code }) => ended.push(code),
    ),
  );
  giveUp.abort();
  await Promise.all(reads);
  expect(ended).toEqual(['cancelled', 'answered', 'answered']);
  await kv.close();
});

test('what still waits when the store is closed is refused', async () => {
  const kv = await open(new ManualClock());
  const reads = [2, 3, 4, 5].map((revision) => kv.hash(revision));
  const ended = Promise.allSettled(reads);
  await kv.close();
  expect((await ended).at(-1)).toMatchObject({ status: 'rejected', reason: { code: 'closed' } });
});
