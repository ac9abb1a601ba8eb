/** Tests that reads don't block the event loop, no matter how much data there is. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { beforeAll, describe, expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { embeddedOptions } from '../embedded-options.ts';
import { openMemoryKv } from '../memory/kv.ts';
import { MemoryStore } from '../memory/store.ts';
import {
  attachmentKey,
  encodeLease,
  encodeLog,
  encodeState,
  encodeVersion,
  FRESH_STATE,
  leaseKey,
  liveKey,
  logKey,
  STATE_KEY,
} from './layout.ts';
import { LocalKv } from './local-kv.ts';

const KEYS = 300_000;
const REVISIONS = 60_000;
const LEASE = 7n;
const ALL = { key: utf8('k'), end: utf8('l') };

const store = new MemoryStore();

beforeAll(async () => {
  const name = (i: number) => utf8(`k${String(i).padStart(7, '0')}`);
  const version = (modRevision: number) =>
    encodeVersion({
      value: new Uint8Array(50),
      modRevision,
      createRevision: 1,
      version: modRevision,
      lease: LEASE,
    });
  await store.commit((table) => {
    table.put(leaseKey(LEASE), encodeLease({ ttlMs: 3_600_000, remainingMs: 3_600_000 }));
    for (let i = 0; i < KEYS; i++) {
      table.put(liveKey(name(i)), version(1));
      table.put(attachmentKey(LEASE, name(i)), new Uint8Array(0));
    }
    for (let revision = 2; revision <= REVISIONS; revision++) {
      const key = name((revision * 7_919) % KEYS);
      const change = { key, before: version(1), after: version(revision) };
      table.put(liveKey(key), change.after);
      table.put(logKey(revision), encodeLog([change]));
    }
    table.put(STATE_KEY, encodeState({ ...FRESH_STATE, revision: REVISIONS }));
  });
});

function open(yieldToEventLoop?: () => Promise<void>): Promise<LocalKv> {
  const options = embeddedOptions({}, 1_000);
  return LocalKv.open({
    ...options,
    ...(yieldToEventLoop && { yieldToEventLoop }),
    store,
    term: 1n,
  });
}

/**
 * The longest time without a turn of the event loop while `work` runs. It is measured in processor time of this
 * process, so other processes on the machine do not count.
 */
async function longestPause(work: () => Promise<unknown>): Promise<number> {
  let isOver = false;
  let longestMs = 0;
  let last = process.cpuUsage();
  const look = (): void => {
    const { user, system } = process.cpuUsage(last);
    longestMs = Math.max(longestMs, (user + system) / 1_000);
    last = process.cpuUsage();
    if (!isOver) setImmediate(look);
  };
  setImmediate(look);
  await work();
  isOver = true;
  look();
  return longestMs;
}

const WORK: Readonly<Record<string, (kv: LocalKv) => Promise<unknown>>> = {
  'a checksum': (kv) => kv.hash(),
  'a checksum of an earlier revision': (kv) => kv.hash(2),
  'the first keys by value': (kv) =>
    kv.range({ ...ALL, sortTarget: 'value', sortOrder: 'descend', limit: 50 }),
  'a filter that few keys pass': (kv) => kv.range({ ...ALL, minModRevision: 59_900 }),
  'a page at an earlier revision': (kv) => kv.range({ ...ALL, revision: 3, limit: 50 }),
  'a comparison with every key': (kv) =>
    kv.txn({
      compare: [{ ...ALL, target: 'version', result: '>', value: 0 }],
      success: [{ type: 'range', ...ALL, countOnly: true }],
    }),
  'watches that come back late': (kv) =>
    Promise.all(
      Array.from({ length: 100 }, async (_, i) => {
        const watch = kv.watch({ key: utf8(`quiet${i}`), startRevision: 2 });
        watch.requestProgress();
        await watch[Symbol.asyncIterator]().next();
        await watch.close();
      }),
    ),
};

describe('the event loop has its turns during', () => {
  /** A share of the time for reading all keys without a turn, so that the limit fits a machine of any speed. */
  let pauseMsMax: number;
  beforeAll(async () => {
    const kv = await open(() => Promise.resolve());
    pauseMsMax = (await longestPause(() => kv.hash())) / 6;
  });

  test.each(Object.keys(WORK))('%s', async (name) => {
    const pauses: number[] = [];
    for (let run = 0; run < 3 && !(Math.min(...pauses) < pauseMsMax); run++) {
      const kv = await open();
      pauses.push(await longestPause(() => WORK[name]!(kv)));
    }
    expect(Math.min(...pauses)).toBeLessThan(pauseMsMax);
  });

  test('a commit that matches many watches of long ranges', async () => {
    await using kv = await openMemoryKv();
    const key = (end: string): Uint8Array => utf8('k'.repeat(60_000) + end);
    const watches = Array.from({ length: 300 }, (_, i) =>
      kv.watch({ key: key(`a${i}`), end: key('z') })[Symbol.asyncIterator](),
    );
    const success = Array.from(
      { length: 20 },
      (_, i) => ({ type: 'put', key: key(`m${i}`) }) as const,
    );
    const commit = () => Promise.all([...watches.map((one) => one.next()), kv.txn({ success })]);
    const before = process.cpuUsage();
    const pauseMs = await longestPause(commit);
    const { user, system } = process.cpuUsage(before);
    expect(pauseMs / ((user + system) / 1_000)).toBeLessThan(0.6);
  });

  test('none of it, if the store did not yield', async () => {
    const kv = await open(() => Promise.resolve());
    expect(await longestPause(() => WORK['the first keys by value']!(kv))).toBeGreaterThan(
      pauseMsMax,
    );
  });
});

test('a page costs what it holds, and so is answered at once, whatever the range holds', async () => {
  const kv = await open();
  const page = { ...ALL, limit: 1_000 };
  const pageBackwards = { ...page, sortOrder: 'descend' as const };
  for (const request of [{ ...ALL, countOnly: true }, page, pageBackwards]) {
    expect(kv.rangeSync(request)?.count).toBe(KEYS);
    // The reads of one turn of the event loop share its time.
    await nextTurn();
  }
  expect(kv.rangeSync(ALL)).toBeUndefined();
  // The first page at an earlier revision causes the rollback, which the others reuse.
  expect(kv.rangeSync({ ...page, revision: 4 })).toBeUndefined();
  await kv.range({ ...page, revision: 4 });
  for (const request of [page, pageBackwards]) {
    await nextTurn();
    expect(kv.rangeSync({ ...request, revision: 4 })?.count).toBe(KEYS);
  }
});
