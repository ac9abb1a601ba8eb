/**
 * Tests that a commit affecting many watches delivers its events in time slices, without
 * duplicates.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { type Clock, ManualClock } from '../../../../../holdfast/src/base/clock.ts';
import { embeddedOptions } from '../../embedded-options.ts';
import { MemoryStore } from '../../memory/store.ts';
import type { Operation } from '../../model/transaction.ts';
import type { ListenableWatch, WatchBatch } from '../../model/watch/watch.ts';
import { LocalKv } from '../local-kv.ts';

const WATCHES = 1_200;
/** How many watches may get events before the event loop runs again. */
const SERVED_MAX = 1_100;

/** Each reading of this clock takes so long that the event loop runs after every step. */
function slowClock(): Clock {
  let nowMs = 0;
  return { now: () => nowMs++, wall: () => 0, uptime: () => 0, wakeAt: () => () => {} };
}

class Crowd {
  readonly revisions: number[][] = [];
  readonly watches: ListenableWatch[] = [];
  /** The most batches between two turns of the event loop. */
  mostAtOnce = 0;
  /** All batches, also those without events. */
  received = 0;
  #atOnce = 0;

  readonly yieldToEventLoop = async (): Promise<void> => {
    await nextTurn();
    this.#atOnce = 0;
  };

  watch(kv: LocalKv, key: string): void {
    const seen: number[] = [];
    let upTo = 0;
    const onBatch = ({ header, events }: WatchBatch): void => {
      this.received++;
      this.mostAtOnce = Math.max(this.mostAtOnce, ++this.#atOnce);
      // A revision that was reported as complete has no further events.
      for (const { kv } of events) expect(kv.modRevision).toBeGreaterThan(upTo);
      seen.push(...events.map(({ kv }) => kv.modRevision));
      upTo = header.revision;
    };
    const watch = kv.watch({ key: utf8(key), progressNotify: true }) as ListenableWatch;
    watch.listen({ full: false, onBatch, onError: () => {} });
    this.watches.push(watch);
    this.revisions.push(seen);
  }
}

async function crowdOf(
  keyOf: (i: number) => string,
  clock: Clock = slowClock(),
): Promise<[LocalKv, Crowd]> {
  const crowd = new Crowd();
  const { yieldToEventLoop } = crowd;
  const options = { ...embeddedOptions({ clock }, 1_000), yieldToEventLoop };
  const kv = await LocalKv.open({ ...options, store: new MemoryStore(), term: 1n });
  const keys = Array.from({ length: WATCHES }, (_, i) => keyOf(i));
  await Promise.all([...new Set(keys)].map((key) => kv.txn({ success: [put(key)] })));
  for (const key of keys) crowd.watch(kv, key);
  return [kv, crowd];
}

const put = (key: string): Operation => ({ type: 'put', key: utf8(key) });

test.each([
  ['one key', () => 'k'],
  ['many keys', (i: number) => `k${i}`],
])('the event loop runs while many watches of %s get a commit', async (_of, keyOf) => {
  const [kv, crowd] = await crowdOf(keyOf);
  const all = { key: utf8('k'), end: utf8('l') };
  const { header } = await kv.txn({ success: [{ type: 'delete', ...all }] });
  // Waits for all watches.
  await kv.compact(1);
  expect(crowd.revisions).toEqual(new Array(WATCHES).fill([header.revision]));
  expect(crowd.mostAtOnce).toBeLessThanOrEqual(SERVED_MAX);
  await kv.close();
});

test('the event loop runs while many watches without events get progress', async () => {
  const alarms: (() => void)[] = [];
  const wakeAt: Clock['wakeAt'] = (_atMs, wake) => {
    alarms.push(wake);
    return () => {};
  };
  const [kv, crowd] = await crowdOf((i) => `k${i}`, { ...slowClock(), wakeAt });
  for (const wake of alarms.splice(0)) wake();
  while (crowd.received < WATCHES) await nextTurn();
  expect(crowd.mostAtOnce).toBeLessThanOrEqual(SERVED_MAX);
  await kv.close();
});

test('watches get each event once if further commits come before all have the first', async () => {
  const [kv, crowd] = await crowdOf(() => 'k');
  const written: number[] = [];
  for (let i = 0; i < 3; i++) {
    written.push((await kv.txn({ success: [put('k')] })).header.revision);
    for (const watch of crowd.watches) watch.requestProgress();
    await kv.txn({ success: [put('other')] });
    for (let turn = 0; turn < i; turn++) await nextTurn();
  }
  await kv.compact(1);
  expect(crowd.revisions).toEqual(new Array(WATCHES).fill(written));
  await kv.close();
});

test('a watch that is closed before it gets the events is forgotten', async () => {
  const [kv, crowd] = await crowdOf(() => 'k');
  await kv.txn({ success: [put('k')] });
  await Promise.all(crowd.watches.map((watch) => watch.close()));
  expect(kv.metrics().watches).toBe(0);
  await kv.close();
});

test('a watch reports at once what it has seen, and for the last time when the store closes', async () => {
  const options = embeddedOptions({ clock: new ManualClock() }, 1_000);
  const kv = await LocalKv.open({ ...options, store: new MemoryStore(), term: 1n });
  const watch = kv.watch({ key: utf8('k'), progressNotify: true });
  const seen: number[] = [];
  const read = async (): Promise<void> => {
    for await (const { header } of watch) seen.push(header.revision);
  };
  const reading = expect(read()).rejects.toMatchObject({ code: 'closed' });
  watch.requestProgress();
  const { header } = await kv.txn({ success: [put('other')] });
  await kv.close();
  await reading;
  expect(seen).toEqual([header.revision - 1, header.revision]);
});
