/** Tests the helpers that build key ranges. */

import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { type Bytes, compareBytes } from '../../../holdfast/src/base/bytes.ts';
import { includesKey } from '../../test/kv/key-history.ts';
import { keyAfter, prefixRange } from './range.ts';

/** Uses only a few byte values, so that prefixes, adjacent keys, and 0xff come up often. */
const key = (minLength = 0): fc.Arbitrary<Bytes> =>
  fc
    .array(fc.constantFrom(0, 1, 0x61, 0xfe, 0xff), { minLength, maxLength: 4 })
    .map((values) => Uint8Array.from(values));

test('a prefix range contains exactly the keys that start with the prefix', async () => {
  await fc.assert(
    fc.property(key(), key(1), (prefix, other) => {
      const startsWithPrefix = prefix.every((byte, i) => other[i] === byte);
      expect(includesKey(prefixRange(prefix), other)).toBe(startsWithPrefix);
    }),
  );
});

test('the end of a prefix range is correct if the prefix ends in 0xff bytes', () => {
  expect(prefixRange(Uint8Array.of(0x61, 0xff)).end).toEqual(Uint8Array.of(0x62));
  expect(prefixRange(Uint8Array.of(0xff, 0xff)).end).toEqual(Uint8Array.of(0));
});

test('no key lies between a key and the one that keyAfter returns', async () => {
  await fc.assert(
    fc.property(key(), key(), (a, b) => {
      expect(compareBytes(a, b) < 0 && compareBytes(b, keyAfter(a)) < 0).toBe(false);
    }),
  );
});
