/**
 * Checks range reads at past revisions against a model that keeps a full copy of every revision.
 */
import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { text, utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../../holdfast/src/base/clock.ts';
import { seededRandom } from '../../../../../holdfast/src/base/random.ts';
import type { Kv } from '../../contract.ts';
import { embeddedOptions } from '../../embedded-options.ts';
import { openMemoryKv } from '../../memory/kv.ts';
import { MemoryStore } from '../../memory/store.ts';
import type {
  Operation,
  RangeOperationResult,
  RangeRequest,
  RangeResult,
} from '../../model/transaction.ts';
import { LocalKv } from '../local-kv.ts';

/** Values by key. */
type Keys = ReadonlyMap<string, string>;

const ALL = { key: utf8('a'), end: utf8('z') };

function names(keys: Keys, from: string, isDescending: boolean): string[] {
  const sorted = [...keys.keys()].sort();
  if (isDescending) return sorted.reverse().filter((name) => name < from);
  return sorted.filter((name) => name >= from);
}

function expectPage(page: RangeResult, keys: Keys, from: string, request: RangeRequest): void {
  const wanted = names(keys, from, request.sortOrder === 'descend');
  const { limit = 0 } = request;
  expect(page.kvs.map(({ key, value }) => `${text(key)}=${text(value)}`)).toEqual(
    wanted.slice(0, limit || undefined).map((name) => `${name}=${keys.get(name)}`),
  );
  expect(page.count).toBe(wanted.length);
  expect(page.more).toBe(limit > 0 && wanted.length > limit);
}

/** Applies the operations to the store and to the copy. */
async function change(
  kv: Pick<Kv, 'txn'>,
  past: Map<number, Keys>,
  puts: readonly string[],
  deletes: readonly string[] = [],
): Promise<void> {
  const keys = new Map([...past.values()].at(-1));
  const value = String(past.size);
  const operations = new Map<string, Operation>();
  for (const name of deletes) {
    operations.set(name, { type: 'delete', key: utf8(name) });
    keys.delete(name);
  }
  for (const name of puts) {
    operations.set(name, { type: 'put', key: utf8(name), value: utf8(value) });
    keys.set(name, value);
  }
  const { header } = await kv.txn({ success: [...operations.values()] });
  past.set(header.revision, keys);
}

describe('a range at an earlier revision', () => {
  test('is what stood then, page by page in both directions, while keys change', async () => {
    const name = fc.constantFrom(...'abcdefghijkl');
    const step = fc.record({
      puts: fc.array(name, { maxLength: 4 }),
      deletes: fc.array(name, { maxLength: 3 }),
      revision: fc.nat(),
      limit: fc.nat({ max: 5 }),
      isDescending: fc.boolean(),
    });
    await fc.assert(
      fc.asyncProperty(fc.array(step, { maxLength: 25 }), async (steps) => {
        await using kv = await openMemoryKv({ clock: new ManualClock() });
        const past = new Map<number, Keys>([[1, new Map()]]);
        for (const { puts, deletes, revision: seed, limit, isDescending } of steps) {
          const revisions = [...past.keys()];
          const revision = revisions[seed % revisions.length]!;
          const keys = past.get(revision)!;
          let from = isDescending ? 'z' : 'a';
          for (let page: RangeResult | undefined; !page || page.more; ) {
            const range = isDescending
              ? { key: ALL.key, end: utf8(from), sortOrder: 'descend' as const }
              : { key: utf8(from), end: ALL.end };
            const request = { ...range, limit, revision };
            page = await kv.range(request);
            expectPage(page, keys, from, request);
            const last = page.kvs.at(-1);
            if (last) from = isDescending ? text(last.key) : `${text(last.key)}\0`;
            await change(kv, past, puts, deletes);
          }
        }
      }),
      { numRuns: 60 },
    );
  });

  test('is the same when other changes come between all its steps', async () => {
    const random = seededRandom(3);
    const past = new Map<number, Keys>([[1, new Map()]]);
    const all = Array.from({ length: 3_000 }, (_, i) => `k${String(i).padStart(4, '0')}`);
    const some = (): string[] => Array.from({ length: 60 }, () => random.pick(all));
    let changesBetween = 0;
    // The copy of the keys needs one change at a time, and changes may wait for the event loop, too.
    let isChanging = false;
    const changeKeys = async (puts: readonly string[], deletes?: readonly string[]) => {
      isChanging = true;
      await change(kv, past, puts, deletes);
      isChanging = false;
    };
    // Each reading of this clock takes so long that the event loop runs after every step.
    let nowMs = 0;
    const clock = { now: () => nowMs++, wall: () => 0, uptime: () => 0, wakeAt: () => () => {} };
    const kv: LocalKv = await LocalKv.open({
      ...embeddedOptions({ clock }, 1_000),
      yieldToEventLoop: async () => {
        if (!isChanging && changesBetween++ % 10 === 0) await changeKeys(some(), some());
      },
      store: new MemoryStore(),
      term: 1n,
    });
    for (let at = 0; at < all.length; at += 100) {
      await changeKeys(all.slice(at, at + 100));
    }
    const { hash, revision: hashedAt } = await kv.hash();
    for (let i = 0; i < 60; i++) await changeKeys(some(), some());
    expect((await kv.hash(hashedAt)).hash).toBe(hash);
    for (const revision of [31, 60, 31, 2]) {
      const keys = past.get(revision)!;
      for (const limit of [0, 700, 2_000]) {
        for (const sortOrder of ['ascend', 'descend'] as const) {
          const request = { ...ALL, limit, revision, sortOrder };
          const from = sortOrder === 'ascend' ? 'a' : 'z';
          expectPage(await kv.range(request), keys, from, request);
        }
      }
      const beside: Operation = { type: 'put', key: utf8('zz') };
      const within: Operation = { type: 'range', ...ALL, revision };
      const { header, results } = await kv.txn({ success: [beside, within] });
      expectPage({ header, ...(results[1] as RangeOperationResult) }, keys, 'a', within);
      const one = await kv.range({ key: utf8(all[7]!), revision });
      expect(one.kvs.map((kv) => text(kv.value))).toEqual(
        keys.has(all[7]!) ? [keys.get(all[7]!)] : [],
      );
    }
    expect(changesBetween).toBeGreaterThan(20);
    await kv.close();
  });

  test('takes memory only until it has not been read for half a minute', async () => {
    const clock = new ManualClock();
    const options = embeddedOptions({ clock, retainRevisions: 1 }, 1_000);
    const kv = await LocalKv.open({ ...options, store: new MemoryStore(), term: 1n });
    const put = (value: Uint8Array) =>
      kv.txn({ success: [{ type: 'put', key: utf8('k'), value }] });
    const { header } = await put(new Uint8Array(1_000_000));
    await put(utf8('short'));
    expect((await kv.range({ ...ALL, revision: header.revision })).count).toBe(1);
    await put(utf8('short'));
    await kv.compact((await kv.status()).header.revision, { physical: true });
    const used = async (): Promise<number> => (await kv.status()).sizeInUseBytes;
    clock.advance(29_999);
    expect(await used()).toBeGreaterThan(1_000_000);
    clock.advance(1);
    expect(await used()).toBeLessThan(1_000_000);
    await kv.close();
  });
});
