/** Tests the CRDT laws on random histories, with replicas merged in any order. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { seededRandom } from '../../base/random.ts';
import { GrowOnlySet } from './grow-only-set.ts';
import { ObservedRemoveSet } from './observed-remove-set.ts';

const element = fc.constantFrom('a', 'b', 'c', '__proto__');
const copy = fc.nat({ max: 2 });
const steps = fc.array(
  fc.oneof(
    fc.record({ type: fc.constantFrom('add', 'remove'), copy, element }),
    fc.record({ type: fc.constant('revoke'), copy, element: fc.constant('c') }),
    fc.record({ type: fc.constant('merge'), copy, other: copy }),
    fc.record({ type: fc.constant('restart'), copy }),
  ),
  { maxLength: 40 },
);
type Step = {
  readonly type: string;
  readonly copy: number;
  readonly element?: string;
  readonly other?: number;
};

/**
 * The reference model of the set. It gives each addition a unique name and keeps the names of all removed additions.
 * Unlike the real set, it grows with each change.
 */
class Model {
  readonly additions = new Map<string, string>();
  readonly removed = new Set<string>();
  readonly revoked = new Set<string>();

  get elements(): string[] {
    const present = [...this.additions].filter(([name]) => !this.removed.has(name));
    const elements = new Set(present.map(([, element]) => element));
    return [...elements].filter((one) => !this.revoked.has(one)).sort();
  }

  remove(element: string): void {
    for (const [name, added] of this.additions) if (added === element) this.removed.add(name);
  }

  merge({ additions, removed, revoked }: Model): void {
    for (const [name, element] of additions) this.additions.set(name, element);
    for (const name of removed) this.removed.add(name);
    for (const name of revoked) this.revoked.add(name);
  }
}

/** Applies random steps to three replicas, and returns the replicas along with their models. */
function run(history: readonly Step[]) {
  const random = seededRandom(history.length);
  const copies = Array.from({ length: 3 }, () => new ObservedRemoveSet({ random }));
  const models = copies.map(() => new Model());
  for (const [i, { type, copy, element = '', other = 0 }] of history.entries()) {
    const [set, model] = [copies[copy]!, models[copy]!];
    if (type === 'add' && set.add(element)) model.additions.set(`${i}`, element);
    if (type === 'remove') set.remove(element);
    if (type === 'remove') model.remove(element);
    if (type === 'revoke') set.revoke(element);
    if (type === 'revoke') model.revoked.add(element);
    if (type === 'merge') set.merge(copies[other]!);
    if (type === 'merge') model.merge(models[other]!);
    if (type === 'restart') copies[copy] = ObservedRemoveSet.parse(String(set), { random });
  }
  return { copies, models };
}

/** Returns a replica's state in a form that ignores its actor ID and the order of its entries. */
function state(set: ObservedRemoveSet): unknown {
  const { seen, elements, revoked } = set.toJSON();
  const sorted = elements.map(([one, additions]) => [one, [...additions].sort()]);
  return { seen: [...seen].sort(), elements: sorted.sort(), revoked };
}

function merged(...sets: readonly ObservedRemoveSet[]): ObservedRemoveSet {
  const result = new ObservedRemoveSet();
  for (const set of sets) result.merge(set);
  return result;
}

describe('an observed-remove set', () => {
  it('has the same elements as the reference model after any sequence of merges', async () => {
    await fc.assert(
      fc.property(steps, (history) => {
        const { copies, models } = run(history);
        expect(copies.map((set) => [...set])).toEqual(models.map(({ elements }) => elements));
      }),
      { numRuns: 200 },
    );
  });

  it('converges no matter how merges are ordered, grouped, or repeated', async () => {
    await fc.assert(
      fc.property(steps, (history) => {
        const [a, b, c] = run(history).copies as [
          ObservedRemoveSet,
          ObservedRemoveSet,
          ObservedRemoveSet,
        ];
        const whole = state(merged(a, b, c));
        expect(state(merged(c, b, a))).toEqual(whole);
        expect(state(merged(a, merged(b, c)))).toEqual(whole);
        expect(state(merged(a, b, a, c, b, c))).toEqual(whole);
      }),
      { numRuns: 100 },
    );
  });

  it("doesn't keep tombstones for removed elements", () => {
    const set = new ObservedRemoveSet();
    for (let i = 0; i < 1_000; i++) {
      set.add(`key ${i}`);
      set.remove(`key ${i}`);
    }
    expect(String(set).length).toBeLessThan(150);
  });

  it('lets a concurrent add win over a remove, but not over a revoke', () => {
    const [a, b] = [new ObservedRemoveSet(), new ObservedRemoveSet()];
    a.add('stolen');
    b.merge(a);
    a.remove('stolen');
    b.add('stolen');
    a.merge(b);
    expect(a.has('stolen')).toBe(true);
    a.revoke('stolen');
    b.add('stolen');
    a.merge(b);
    b.merge(a);
    expect([a.has('stolen'), b.has('stolen'), b.add('stolen')]).toEqual([false, false, false]);
  });

  it("uses a new actor ID after it's restored from a backup", () => {
    const set = new ObservedRemoveSet();
    const backup = String(set);
    set.add('a');
    set.add('b');
    const other = merged(set);
    const restored = ObservedRemoveSet.parse(backup);
    restored.merge(other);
    restored.add('c');
    other.merge(restored);
    expect([...other]).toEqual(['a', 'b', 'c']);
  });

  it('control: two replicas that are parsed from the same string can lose additions', () => {
    const text = String(new ObservedRemoveSet());
    const [one, two] = [ObservedRemoveSet.parse(text), ObservedRemoveSet.parse(text)];
    one.add('a');
    two.add('b');
    expect(() => one.merge(two)).toThrow('Replace one of them with a new set');
    // Following the error's advice fixes the problem.
    const replacement = new ObservedRemoveSet();
    for (const kept of two) replacement.add(kept);
    replacement.merge(one);
    expect([...replacement]).toEqual(['a', 'b']);
    one.remove('a');
    one.merge(two);
    expect([...one]).toEqual([]);
    // A new set has its own actor.
    const [three, four] = [merged(two), merged(two)];
    three.add('c');
    four.add('d');
    three.merge(four);
    expect([...three]).toEqual(['b', 'c', 'd']);
  });
});

it('a grow-only set converges no matter how merges are ordered', async () => {
  const sets = fc.array(fc.array(element), { minLength: 2, maxLength: 5 });
  await fc.assert(
    fc.property(sets, (lists) => {
      const merge = (order: readonly string[][]): string => {
        const result = new GrowOnlySet();
        for (const list of order) result.merge(new GrowOnlySet(list));
        return String(result);
      };
      const whole = merge(lists);
      expect(merge([...lists].reverse())).toBe(whole);
      expect(merge([...lists, ...lists])).toBe(whole);
      expect(String(GrowOnlySet.parse(whole))).toBe(whole);
      expect([...GrowOnlySet.parse(whole)]).toEqual([...new Set(lists.flat())].sort());
    }),
  );
});

it("rejects a string that isn't a serialized set", () => {
  for (const text of ['', '7', 'null', '{}', '[1]', '{"actor":"a","seen":[["a"]]}']) {
    expect(() => GrowOnlySet.parse(text), text).toThrow("Can't parse the set");
    expect(() => ObservedRemoveSet.parse(text), text).toThrow("Can't parse the set");
  }
  expect(() => new GrowOnlySet().add(undefined as never)).toThrow('must be strings');
});
