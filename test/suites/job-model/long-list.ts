/**
 * A fast-check generator for lists that are slow to test. `fc.array` simplifies items before it has
 * removed the irrelevant ones, and starts over after each success, so shrinking would take hours.
 */
import * as fc from 'fast-check';

/** The shrinking passes. A number means trying to remove that many consecutive items at a time. */
const PASSES = [32, 16, 8, 4, 2, 1, 1, 'simplify', 1] as const;

/** The position that shrinking resumes from. */
interface Cursor<T> {
  readonly items: readonly fc.Value<T>[];
  readonly pass: number;
  readonly at: number;
}

export class LongList<T> extends fc.Arbitrary<T[]> {
  readonly #item: fc.Arbitrary<T>;
  readonly #length: number;

  constructor(item: fc.Arbitrary<T>, length: number) {
    super();
    this.#item = item;
    this.#length = length;
  }

  generate(random: fc.Random): fc.Value<T[]> {
    const items = Array.from({ length: this.#length }, () =>
      this.#item.generate(random, undefined),
    );
    return toValue({ items, pass: 0, at: 0 });
  }

  canShrinkWithoutContext(_: unknown): _ is T[] {
    return false;
  }

  shrink(_: T[], cursor: unknown): IteratorObject<fc.Value<T[]>> {
    return this.#listSmaller(cursor as Cursor<T>).map(toValue);
  }

  *#listSmaller({ items, pass, at }: Cursor<T>): Generator<Cursor<T>> {
    for (; pass < PASSES.length; pass++, at = 0) {
      const size = PASSES[pass]!;
      for (; at < items.length; at += size === 'simplify' ? 1 : size) {
        const { value, context } = items[at]!;
        if (size !== 'simplify') yield { items: items.toSpliced(at, size), pass, at };
        else
          for (const simpler of this.#item.shrink(value, context))
            yield { items: items.with(at, simpler), pass, at };
      }
    }
  }
}

function toValue<T>(cursor: Cursor<T>): fc.Value<T[]> {
  return new fc.Value(
    cursor.items.map(({ value }) => value),
    cursor,
  );
}
