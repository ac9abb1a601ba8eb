import { expect, test } from 'vitest';
import { measureCpuMs } from '../../../../../../test/support/collisions.ts';
import { type Bytes, utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { seededRandom } from '../../../../../holdfast/src/base/random.ts';
import { contains, type Interval, interval } from '../../model/range.ts';
import { WatchIndex } from './watch-index.ts';
import type { Watcher } from './watcher.ts';

const watcherOf = (start: Bytes, end: Bytes | undefined): Watcher =>
  ({ range: { start, end, single: false } }) as Watcher;

function matching(index: WatchIndex, key: Bytes): Interval[] {
  const found: Interval[] = [];
  index.match(key, ({ range }) => found.push(range));
  return found;
}

test('a key is found in exactly the ranges that contain it, while watches come and go', () => {
  const random = seededRandom(7);
  const index = new WatchIndex();
  const watchers: Watcher[] = [];
  for (let i = 0; i < 1_000; i++) {
    if (watchers.length > 0 && random.chance(0.45)) {
      const [gone] = watchers.splice(random.integer(0, watchers.length), 1);
      index.delete(gone!);
    } else {
      const [start, length] = [random.integer(0, 250), random.integer(1, 20)];
      const end = random.chance(0.05) ? undefined : Uint8Array.of(Math.min(255, start + length));
      watchers.push(watcherOf(Uint8Array.of(start), end));
      index.add(watchers.at(-1)!);
    }
    const key = Uint8Array.of(random.integer(0, 256));
    const expected = watchers.filter(({ range }) => contains(range, key));
    const found = new Set<Watcher>();
    index.match(key, (group) => {
      for (const watcher of group.watchers) found.add(watcher);
    });
    expect(found).toEqual(new Set(expected));
    expect([...index.watchers()]).toHaveLength(watchers.length);
  }
});

test('a key is compared with few of the ranges that do not contain it', () => {
  const index = new WatchIndex();
  let comparisons = 0;
  const counted = (start: string, end: string): Watcher => {
    const range = {
      get start(): Bytes {
        comparisons++;
        return utf8(start);
      },
      end: utf8(end),
      single: false,
    };
    return { range } as unknown as Watcher;
  };
  for (let i = 10_000; i < 20_000; i++) index.add(counted(`mine/${i}`, `mine/${i}x`));
  index.add(counted('m', 'n'));
  comparisons = 0;
  for (const key of ['a', 'mine/', 'mine/15000a', 'mine/15000z', 'mine/19999', 'other']) {
    matching(index, utf8(key));
  }
  // The tree has a depth of at most 30.
  expect(comparisons).toBeLessThan(6 * 2 * 30);
});

test('watches of keys above the hash limit of V8 are found, and adding them is not slower', () => {
  const addMs = (length: number): number => {
    const keys = Array.from({ length: 2_000 }, (_, i) => utf8(String(i).padStart(length, 'k')));
    const watchers = keys.map((key) => ({ range: interval({ key }) }) as Watcher);
    let index = new WatchIndex();
    const ms = measureCpuMs(() => {
      index = new WatchIndex();
      for (const watcher of watchers) index.add(watcher);
    });
    expect(matching(index, keys[7]!)).toEqual([watchers[7]!.range]);
    index.delete(watchers[7]!);
    expect(matching(index, keys[7]!)).toEqual([]);
    return ms;
  };
  // From 16,384 characters on, V8 hashes a string by its length.
  expect(addMs(16_400)).toBeLessThan(4 * addMs(16_000) + 100);
});

test('many groups are removed at once with few comparisons, and the others are still found', () => {
  const index = new WatchIndex();
  let reads = 0;
  const groups = Array.from({ length: 5_000 }, (_, i) => {
    const start = utf8(`a${10_000 + i}`);
    const range = {
      get start(): Bytes {
        reads++;
        return start;
      },
      end: utf8('z'),
      single: false,
    };
    return index.add({ range } as unknown as Watcher);
  });
  reads = 0;
  index.deleteGroups(groups.filter((_, i) => i % 1_000 > 0));
  // Deleting the groups one by one would read `start` about 20 times for each.
  expect(reads).toBeLessThan(2 * groups.length);
  expect(index.size).toBe(5);
  expect(matching(index, utf8('a12500'))).toEqual([0, 1_000, 2_000].map((i) => groups[i]!.range));
});
