/**
 * Tests that revisions jump ahead to the clock after a restart. That leaves a gap in the numbering,
 * but no changes are lost.
 */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { inBackground, ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { revisionByClock } from '../../../../holdfast/src/model/new-epoch.ts';
import { embeddedOptions } from '../embedded-options.ts';
import { MemoryStore } from '../memory/store.ts';
import type { Revision } from '../model/transaction.ts';
import { LocalKv } from './local-kv.ts';

const RETAINED = 8;
const clock = new ManualClock();
let kv: LocalKv;
/** The newest revision before the restart. */
let last: Revision;

function open(store: MemoryStore): Promise<LocalKv> {
  const options = embeddedOptions({ clock, retainRevisions: RETAINED }, 1_000);
  return LocalKv.open({ ...options, store, term: 1n });
}

async function put(value: string): Promise<Revision> {
  const { header } = await kv.txn({
    success: [{ type: 'put', key: utf8('k'), value: utf8(value) }],
  });
  return header.revision;
}

beforeEach(async () => {
  const store = new MemoryStore();
  kv = await open(store);
  for (const value of ['1', '2', '3', '4']) last = await put(value);
  kv = await open(store);
});

afterEach(() => kv.close());

test('the first write takes its revision from the clock, and a read alone changes nothing', async () => {
  expect(last).toBe(5);
  expect((await kv.range({ key: utf8('k') })).header.revision).toBe(last);
  const next = await put('5');
  expect(next).toBe(revisionByClock(clock.wall()) + 1);
  expect(await put('6')).toBe(next + 1);
});

test('as many past revisions are kept as without the restart', async () => {
  const revisions = [2, 3, 4, 5];
  // The log may exceed `RETAINED` by two revisions before the oldest are removed.
  for (let i = 0; i < RETAINED - 1; i++) revisions.push(await put('later'));
  const oldest = async (): Promise<Revision> => (await kv.status()).compactRevision;
  await expect.poll(oldest).toBe(revisions.at(-RETAINED - 1));
});

test('a watch resumes without an error, and is behind by what it has not seen', async () => {
  const watch = kv.watch({ key: utf8('k'), startRevision: last });
  const next = await put('5');
  expect(kv.metrics().watchLagRevisions).toBe(2);
  const seen: Revision[] = [];
  for await (const { events } of watch) {
    seen.push(...events.map(({ kv }) => kv.modRevision));
    if (seen.length === 2) break;
  }
  expect(seen).toEqual([last, next]);
});

test('a watch that has seen everything before the restart gets the next event', async () => {
  const watch = kv.watch({ key: utf8('k'), startRevision: last + 1 });
  const next = await put('5');
  const { value } = await watch[Symbol.asyncIterator]().next();
  expect(value.events).toMatchObject([{ kv: { modRevision: next } }]);
});

test('a watch of a lost epoch ends, before the first write and after it', async () => {
  for (let round = 0; round < 2; round++) {
    const lost = kv.watch({ key: utf8('k'), startRevision: last + 2 });
    const failure = await lost[Symbol.asyncIterator]()
      .next()
      .catch((error) => error);
    expect(failure).toMatchObject({ code: 'compacted' });
    const { compactRevision: startRevision } = failure.details;
    const next = kv.watch({ key: utf8('k'), startRevision });
    const written = await put(String(round));
    const { value } = await next[Symbol.asyncIterator]().next();
    expect(value.header.revision).toBe(written);
  }
});

test('the quota holds although the revisions have many gaps', async () => {
  const quotaBytes = 2 ** 20;
  const store = new MemoryStore();
  for (let start = 0; start < 100; start++) {
    clock.advance(60_000);
    const options = embeddedOptions({ clock, quotaBytes }, 1_000);
    kv = await LocalKv.open({ ...options, store, term: 1n });
    await put('small');
  }
  for (let i = 0; i < 30; i++) await put('x'.repeat(100_000));
  expect((await kv.status()).sizeInUseBytes).toBeLessThan(1.5 * quotaBytes);
});

const HOUR_MS = 3_600_000;

test('a lease survives a restart regardless of the wall clock', async () => {
  const store = new MemoryStore();
  const openAt = (wallMs: number, uptimeMs: number, bootId: string): Promise<LocalKv> => {
    const readings = { wall: () => wallMs, uptime: () => uptimeMs, bootId: () => bootId };
    const options = embeddedOptions({ clock: { ...inBackground(clock), ...readings } }, 1_000);
    return LocalKv.open({ ...options, store, term: 1n });
  };
  const first = await openAt(clock.wall(), 60_000, 'first');
  const { id } = await first.grantLease({ ttlMs: HOUR_MS });
  // This start stores the countdown of every lease.
  await openAt(clock.wall(), 60_000, 'first');
  const next = await openAt(clock.wall() + 24 * HOUR_MS, 61_000, 'next');
  const exists = await next.leaseInfo(id).then(Boolean, () => false);
  expect(exists).toBe(true);
});

test('on other machines, a lease survives a clock that is slightly ahead and still expires across short runs', async () => {
  const store = new MemoryStore();
  const startMs = clock.wall();
  const openAfter = (ms: number, machine: number): Promise<LocalKv> => {
    const readings = {
      wall: () => startMs + ms,
      uptime: () => machine * HOUR_MS,
      bootId: () => `${machine}`,
    };
    const options = embeddedOptions({ clock: { ...inBackground(clock), ...readings } }, 1_000);
    return LocalKv.open({ ...options, store, term: 1n });
  };
  const { id } = await (await openAfter(0, 1)).grantLease({ ttlMs: 60_000 });
  const exists = async (ms: number, machine: number): Promise<boolean> =>
    (await openAfter(ms, machine)).leaseInfo(id).then(Boolean, () => false);
  expect(await exists(0, 1)).toBe(true);
  expect(await exists(90_000, 2)).toBe(true);
  expect(await exists(200_000, 3)).toBe(true);
  expect(await exists(400_000, 4)).toBe(false);
});
