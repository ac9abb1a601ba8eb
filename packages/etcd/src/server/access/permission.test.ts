import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { type Bytes, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { contains, interval } from '../../kv/model/range.ts';
import {
  covers,
  gaps,
  grantedIntervals,
  grants,
  type Permission,
  type Right,
} from './permission.ts';

const ZERO = Uint8Array.of(0);
/** Short keys of few letters, so that random ranges often touch or overlap. */
const key = fc
  .array(fc.constantFrom(0x61, 0x62, 0x63), { minLength: 1, maxLength: 2 })
  .map((a) => Uint8Array.from(a));
const end = fc.oneof(fc.constant(undefined), fc.constant(ZERO), key);
const permission = fc.record({
  type: fc.constantFrom('read' as const, 'write' as const, 'readwrite' as const),
  key,
  end,
});
const right = fc.constantFrom<Right>('read', 'write');

/** All keys of up to three letters, and one that sorts after them. */
function universe(): Bytes[] {
  const keys: Bytes[] = [];
  const grow = (prefix: number[]): void => {
    if (prefix.length > 0) keys.push(Uint8Array.from(prefix));
    if (prefix.length < 3) for (const letter of [0, 0x61, 0x62, 0x63]) grow([...prefix, letter]);
  };
  grow([]);
  return [...keys, utf8('zz')];
}

const KEYS = universe();

test('an interval is covered if and only if each of its keys is granted', () => {
  fc.assert(
    fc.property(fc.array(permission, { maxLength: 4 }), right, key, end, (list, wanted, k, e) => {
      const range = interval({ key: k, end: e });
      const inside = KEYS.filter((candidate) => contains(range, candidate));
      const granted = (candidate: Bytes): boolean =>
        list.some((p: Permission) => grants(p, wanted) && contains(interval(p), candidate));
      if (covers(grantedIntervals(list, wanted), range)) expect(inside.every(granted)).toBe(true);
      else if (inside.length > 0 && range.end !== undefined) {
        // Some key of the range is not granted, perhaps one that is longer than those in `KEYS`.
        const gap =
          inside.some((candidate) => !granted(candidate)) || hasGapAtBound(list, wanted, k, e);
        expect(gap).toBe(true);
      }
    }),
    { numRuns: 2_000 },
  );
});

test('the gaps contain exactly the keys that are not granted', () => {
  fc.assert(
    fc.property(fc.array(permission, { maxLength: 4 }), right, (list, wanted) => {
      const left = gaps(grantedIntervals(list, wanted)).map(interval);
      for (const candidate of KEYS) {
        const isGranted = list.some((p) => grants(p, wanted) && contains(interval(p), candidate));
        expect(left.some((range) => contains(range, candidate))).toBe(!isGranted);
      }
    }),
    { numRuns: 500 },
  );
});

/** Finds gaps that `KEYS` misses. Such a gap starts at the start of the range, or at the end of a permission. */
function hasGapAtBound(list: Permission[], wanted: Right, k: Bytes, e: Bytes | undefined): boolean {
  const range = interval({ key: k, end: e });
  const ends = list.flatMap((p) => {
    const { end: until } = interval(p);
    return until ? [until] : [];
  });
  return [range.start, ...ends].some(
    (candidate) =>
      contains(range, candidate) &&
      !list.some((p) => grants(p, wanted) && contains(interval(p), candidate)),
  );
}

describe('faults that other implementations had', () => {
  const one: Permission = { type: 'read', key: utf8('a') };

  test('permission for one key does not cover the range from this key to the last one', () => {
    expect(covers(grantedIntervals([one], 'read'), interval({ key: utf8('a') }))).toBe(true);
    expect(covers(grantedIntervals([one], 'read'), interval({ key: utf8('a'), end: ZERO }))).toBe(
      false,
    );
  });

  test('an empty permission range grants nothing', () => {
    const empty: Permission = { type: 'readwrite', key: utf8('b'), end: utf8('a') };
    expect(covers(grantedIntervals([empty], 'read'), interval({ key: utf8('b') }))).toBe(false);
  });

  test('adjacent ranges of several roles count as one range', () => {
    const halves: Permission[] = [
      { type: 'read', key: utf8('m'), end: utf8('t') },
      { type: 'readwrite', key: utf8('a'), end: utf8('m') },
    ];
    expect(
      covers(grantedIntervals(halves, 'read'), interval({ key: utf8('b'), end: utf8('s') })),
    ).toBe(true);
    expect(
      covers(grantedIntervals(halves, 'write'), interval({ key: utf8('b'), end: utf8('s') })),
    ).toBe(false);
  });
});
