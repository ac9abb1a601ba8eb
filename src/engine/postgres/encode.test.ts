import { expect, test } from 'vitest';
import { boundToHex, encodeRange, encodeTxn, literal } from './encode.ts';
import { KEY_BYTES_MAX } from './sql/schema.ts';

test('a very long bound of a range is cut, and still sorts after the longest key', () => {
  const key = new Uint8Array(1_000_000).fill(7);
  expect(JSON.stringify(encodeRange({ key })).length).toBeLessThan(10_000);
  expect(boundToHex(key) > boundToHex(key.subarray(0, KEY_BYTES_MAX))).toBe(true);
});

test('text that could end an SQL literal never reaches the database', () => {
  expect(literal({ k: ' &([]~' })).toBe(`'{"k":" &([]~"}'`);
  for (const text of ["'", '\\', '\0', '\x7f', 'é']) {
    expect(() => literal({ k: text })).toThrow(expect.objectContaining({ code: 'internal' }));
  }
});

test('a lease id beyond 64 bits is clamped, because the database would refuse the whole batch', () => {
  const most = 2n ** 63n - 1n;
  const compare = [most + 1n, most - 1n, -most - 2n].map(
    (value) => ({ key: Uint8Array.of(1), target: 'lease', result: '<', value }) as const,
  );
  const values = [most, most - 1n, -most].map((value) => ({ v: String(value) }));
  expect(encodeTxn({ compare }).c).toMatchObject(values);
});

test('the end of an unbounded range sorts after the highest key that can be stored', () => {
  const highest = new Uint8Array(KEY_BYTES_MAX).fill(255);
  expect(boundToHex(undefined) > boundToHex(highest)).toBe(true);
});
