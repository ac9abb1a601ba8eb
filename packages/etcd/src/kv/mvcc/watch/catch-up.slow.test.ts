import { setImmediate as nextTurn } from 'node:timers/promises';
import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { text, utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { type Clock, ManualClock } from '../../../../../holdfast/src/base/clock.ts';
import type { TableReader } from '../../../../../holdfast/src/storage/table.ts';
import type { Kv } from '../../contract.ts';
import { embeddedOptions } from '../../embedded-options.ts';
import { openMemoryKv } from '../../memory/kv.ts';
import { MemoryStore } from '../../memory/store.ts';
import type { WatchBatch } from '../../model/watch/watch.ts';
import { LOG_START } from '../layout.ts';
import { LocalKv } from '../local-kv.ts';

/** Counts the records of the log that are read. */
class CountingStore extends MemoryStore {
  logRecords = 0;

  override get committed(): TableReader {
    const table = super.committed;
    return {
      get: (key) => table.get(key),
      count: (start, end) => table.count(start, end),
      bytesOf: (firstByte) => table.bytesOf(firstByte),
      scan: (start, end, visit, options) =>
        table.scan(
          start,
          end,
          (key, value) => {
            if (key[0] === LOG_START[0]) this.logRecords++;
            return visit(key, value);
          },
          options,
        ),
    };
  }
}

const REVISIONS = 5_000;

/** Each reading of this clock takes so long that the event loop runs after every step. */
function slowClock(): Clock {
  let nowMs = 0;
  return { now: () => nowMs++, wall: () => 0, uptime: () => 0, wakeAt: () => () => {} };
}

async function withPastRevisions(
  clock: Clock = new ManualClock(),
): Promise<{ store: CountingStore; kv: LocalKv }> {
  const store = new CountingStore();
  const options = embeddedOptions({ clock }, 1_000);
  const kv = await LocalKv.open({ ...options, store, term: 1n });
  const puts = Array.from({ length: REVISIONS }, (_, i) =>
    kv.txn({ success: [{ type: 'put', key: utf8(`busy/${i % 50}`), value: utf8(`${i}`) }] }),
  );
  await Promise.all(puts);
  store.logRecords = 0;
  return { store, kv };
}

describe('watches that are behind', () => {
  test('share one pass over the log', async () => {
    const { store, kv } = await withPastRevisions();
    const first = await Promise.all(
      Array.from({ length: 100 }, async (_, i) => {
        const watch = kv.watch({ key: utf8(`quiet/${i}`), startRevision: 2 });
        watch.requestProgress();
        for await (const batch of watch) return batch;
        return undefined;
      }),
    );
    for (const batch of first) {
      expect(batch).toMatchObject({ events: [], header: { revision: REVISIONS + 1 } });
    }
    // Separate passes would read 500,000 records.
    expect(store.logRecords).toBeLessThan(1.1 * REVISIONS);
    await kv.close();
  });

  test('do not wait for watches that need more past revisions', async () => {
    const { store, kv } = await withPastRevisions(slowClock());
    const range = { key: utf8('busy/'), end: utf8('busy0') };
    const old = kv.watch({ ...range, startRevision: 2, noPut: true });
    old.requestProgress();
    const oldIsDone = old[Symbol.asyncIterator]().next();
    const recent = kv.watch({ ...range, startRevision: REVISIONS });
    const { value } = await recent[Symbol.asyncIterator]().next();
    expect(value.events).toHaveLength(2);
    expect(store.logRecords).toBeLessThan(REVISIONS / 2);
    await oldIsDone;
    await kv.close();
  });

  test.each([
    ['leave out', { startRevision: 2, noPut: true }],
    ['do not reach back to', { startRevision: REVISIONS + 1 }],
  ])('cost nothing for changes that they %s', async (_which, request) => {
    const clock = slowClock();
    const { kv } = await withPastRevisions(clock);
    const range = { key: utf8('busy/'), end: utf8('busy0') };
    const first = { key: utf8('quiet'), startRevision: REVISIONS - 900 };
    const sinceMs = clock.now();
    const batches = [first, ...new Array(1_000).fill({ ...range, ...request })].map((each) => {
      const watch = kv.watch(each);
      watch.requestProgress();
      return watch[Symbol.asyncIterator]().next();
    });
    await Promise.all(batches);
    // With a visit of each watch for each change, there would be more than 800 steps.
    expect(clock.now() - sinceMs).toBeLessThan(400);
    await kv.close();
  });

  test('fail when their revisions are compacted, and never skip them', async () => {
    const firstEvents = new Set<string>();
    // Each attempt reads at another moment of the commit that removes the revisions.
    for (let moment = 0; moment < 20; moment++) {
      const kv = await openMemoryKv({ retainRevisions: 10 });
      const key = utf8('k');
      const put = (i: number) => kv.txn({ success: [{ type: 'put', key, value: utf8(`${i}`) }] });
      for (let i = 0; i < 12; i++) await put(i);
      const startRevision = (await kv.range({ key })).header.revision - 10;
      const batches = kv.watch({ key, startRevision })[Symbol.asyncIterator]();
      const writing = put(12).then(() => put(13));
      for (let i = 0; i < moment; i++) await undefined;
      firstEvents.add(
        await batches.next().then(
          ({ value }) => text(value.events[0].kv.value),
          (error) => error.code,
        ),
      );
      await writing;
      await kv.close();
    }
    expect([...firstEvents].sort()).toEqual(['1', 'compacted']);
  });

  test('cost nothing while their readers do not read', async () => {
    const { store, kv } = await withPastRevisions();
    const watch = kv.watch({ key: utf8('busy/'), end: utf8('busy0'), startRevision: 2 });
    await nextTurn();
    expect(store.logRecords).toBe(0);
    const batches = watch[Symbol.asyncIterator]();
    const { value } = (await batches.next()) as { value: WatchBatch };
    await nextTurn();
    // The events that the reader took, and one more batch that is queued.
    expect(value.events.length).toBe(1_000);
    expect(store.logRecords).toBeLessThan(3_100);
    await kv.close();
  });

  test('read the log after a commit with too many events to deliver at once', async () => {
    const store = new CountingStore();
    const options = embeddedOptions({ clock: new ManualClock() }, 1_000);
    const kv = await LocalKv.open({ ...options, store, term: 1n });
    const puts = Array.from({ length: 100 }, (_, i) => ({
      type: 'put' as const,
      key: utf8(`k${i}`),
    }));
    // The watch of a single key gets its event at once.
    const single = kv
      .watch({ key: utf8('k7') })
      [Symbol.asyncIterator]()
      .next();
    const batches = Array.from({ length: 400 }, (_, i) =>
      kv
        .watch({ key: utf8('k'), end: utf8(`l${i}`) })
        [Symbol.asyncIterator]()
        .next(),
    );
    await kv.txn({ success: puts });
    await single;
    const received = new Set((await Promise.all(batches)).map(({ value }) => value));
    for (const { events } of received) expect(events).toHaveLength(100);
    // The watches share two batches: one from the commit and one from the log.
    expect(received.size).toBe(2);
    expect(store.logRecords).toBeGreaterThan(0);
    await kv.close();
  });

  test('take turns if one revision is too large for all of them', async () => {
    const store = new CountingStore();
    const options = embeddedOptions({ clock: new ManualClock() }, 1_000);
    const kv = await LocalKv.open({ ...options, store, term: 1n });
    const range = { key: utf8('k'), end: utf8('l') };
    for (let i = 0; i < 40; i++) {
      const value = new Uint8Array(2 ** 20);
      await kv.txn({ success: [{ type: 'put', key: utf8(`k${i}`), value }] });
    }
    const { header } = await kv.txn({ success: [{ type: 'delete', ...range }] });
    store.logRecords = 0;
    const request = { ...range, startRevision: header.revision, prevKv: true };
    const batches = Array.from({ length: 20 }, () =>
      kv.watch(request)[Symbol.asyncIterator]().next(),
    );
    for (const { value } of await Promise.all(batches)) expect(value.events).toHaveLength(40);
    // Two passes over the record of that revision, with a step for each event.
    expect(store.logRecords).toBe(2 * 40);
    await kv.close();
  });

  test('report every change once, and no progress ahead of the events', async () => {
    const step = fc.record({
      puts: fc.array(fc.constantFrom('a', 'b', 'c'), { maxLength: 5 }),
      reader: fc.nat(2),
      reads: fc.nat(2),
      asksForProgress: fc.boolean(),
    });
    const starts = fc.array(fc.nat(30), { minLength: 3, maxLength: 3 });
    await fc.assert(
      fc.asyncProperty(fc.array(step, { maxLength: 40 }), starts, async (steps, from) => {
        await using kv = await openMemoryKv({ clock: slowClock() });
        const written: [revision: number, key: string][] = [];
        const put = async (key: string): Promise<void> => {
          const { header } = await kv.txn({ success: [{ type: 'put', key: utf8(key) }] });
          written.push([header.revision, key]);
        };
        for (let i = 0; i < 30; i++) await put('abc'[i % 3]!);
        const readers = from.map((start, i) => new ReaderOf(kv, 'abc'[i]!, start + 1));
        for (const { puts, reader, reads, asksForProgress } of steps) {
          for (const key of puts) await put(key);
          if (asksForProgress) readers[reader]!.watch.requestProgress();
          for (let i = 0; i < reads; i++) readers[reader]!.read();
          await nextTurn();
          for (const each of readers) each.check(written);
        }
      }),
      { numRuns: 100 },
    );
  });
});

/** Reads a watch of one key batch by batch, as often as it is asked to. */
class ReaderOf {
  readonly watch: ReturnType<Kv['watch']>;
  readonly #key: string;
  readonly #start: number;
  readonly #batches: AsyncIterator<WatchBatch>;
  readonly #seen: number[] = [];
  #upTo = 0;
  #isReading = false;

  constructor(kv: Kv, key: string, start: number) {
    this.#key = key;
    this.#start = start;
    this.watch = kv.watch({ key: utf8(key), startRevision: start });
    this.#batches = this.watch[Symbol.asyncIterator]();
  }

  read(): void {
    if (this.#isReading) return;
    this.#isReading = true;
    this.#batches.next().then(
      ({ value }: { value: WatchBatch }) => {
        this.#isReading = false;
        this.#upTo = value.header.revision;
        for (const { kv } of value.events) {
          expect(text(kv.key)).toBe(this.#key);
          this.#seen.push(kv.modRevision);
        }
      },
      () => {},
    );
  }

  /** All events up to the reported revision were delivered exactly once. */
  check(written: readonly (readonly [number, string])[]): void {
    const due = written.filter(
      ([revision, key]) => key === this.#key && revision >= this.#start && revision <= this.#upTo,
    );
    expect(this.#seen).toEqual(due.map(([revision]) => revision));
  }
}

test("one client group's watches don't wait for another group's", async () => {
  const { kv } = await withPastRevisions(slowClock());
  const request = { key: utf8('busy/'), end: utf8('busy0'), startRevision: REVISIONS - 900 };
  let delivered = 0;
  const greedy = Array.from({ length: 300 }, async () => {
    await kv.watch(request, { group: 'greedy' })[Symbol.asyncIterator]().next();
    delivered++;
  });
  await nextTurn();
  const own = kv.watch({ ...request, startRevision: REVISIONS }, { group: 'other' });
  await own[Symbol.asyncIterator]().next();
  expect(delivered).toBe(0);
  await Promise.all(greedy);
  await kv.close();
});
