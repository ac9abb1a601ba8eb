import { expect, test } from 'vitest';
import { boundToHex, encodeRange } from './encode.ts';
import { KEY_BYTES_MAX } from './sql/schema.ts';

test('a very long bound of a range is cut, and still sorts after the longest key', () => {
  const key = new Uint8Array(1_000_000).fill(7);
  expect(JSON.stringify(encodeRange({ key })).length).toBeLessThan(10_000);
  expect(boundToHex(key) > boundToHex(key.subarray(0, KEY_BYTES_MAX))).toBe(true);
});
