import fc from 'fast-check';
import { expect, test } from 'vitest';
import { type Indexed, UnorderedSet } from './unordered-set.ts';

test('agrees with a Set under any order of additions and removals', () => {
  fc.assert(
    fc.property(fc.array(fc.tuple(fc.boolean(), fc.nat(9)), { maxLength: 80 }), (steps) => {
      const items: Indexed[] = Array.from({ length: 10 }, () => ({}));
      const unorderedSet = new UnorderedSet<Indexed>();
      const set = new Set<Indexed>();
      for (const [add, index] of steps) {
        const item = items[index]!;
        if (!add) {
          unorderedSet.delete(item);
          set.delete(item);
        } else if (!set.has(item)) {
          unorderedSet.add(item);
          set.add(item);
        }
        expect(unorderedSet.size).toBe(set.size);
        expect(new Set(unorderedSet)).toEqual(set);
        for (const each of items) expect(unorderedSet.has(each)).toBe(set.has(each));
      }
    }),
  );
});

test('items that are deleted during an iteration are still visited once', () => {
  const unorderedSet = new UnorderedSet<Indexed & { readonly name: string }>();
  for (const name of ['a', 'b', 'c']) unorderedSet.add({ name });
  const seen: string[] = [];
  for (const item of unorderedSet) {
    seen.push(item.name);
    for (const other of unorderedSet) unorderedSet.delete(other);
  }
  expect(seen).toEqual(['a', 'b', 'c']);
  expect(unorderedSet.size).toBe(0);
});
