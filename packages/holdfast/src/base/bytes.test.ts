/** Tests byte string comparison, number encoding, and checksums. */

import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import {
  type Bytes,
  compareBytes,
  concatBytes,
  equalBytes,
  getUint32,
  getUint48,
  putUint32,
  putUint48,
  utf8,
} from './bytes.ts';
import { crc32c } from './checksum.ts';

const bytes = (): fc.Arbitrary<Bytes> => fc.uint8Array({ maxLength: 12 });

describe('byte strings', () => {
  test('sort in the same order as Node.js buffers', async () => {
    await fc.assert(
      fc.property(bytes(), bytes(), (a, b) => {
        expect(Math.sign(compareBytes(a, b))).toBe(Buffer.compare(a, b));
        expect(equalBytes(a, b)).toBe(Buffer.compare(a, b) === 0);
      }),
    );
  });

  test('sort correctly when they share a long prefix', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 55, max: 70 }), bytes(), bytes(), (length, a, b) => {
        const [x, y] = [a, b].map((end) => concatBytes(new Uint8Array(length), end));
        expect(Math.sign(compareBytes(x!, y!))).toBe(Math.sign(compareBytes(a, b)));
        expect(equalBytes(x!, y!)).toBe(equalBytes(a, b));
      }),
    );
  });

  test('are concatenated in order', () => {
    expect(concatBytes(utf8('a'), utf8(''), utf8('bc'))).toEqual(utf8('abc'));
  });
});

describe('fixed-width numbers', () => {
  test('survive a round trip through encoding and decoding', async () => {
    const target = new Uint8Array(16);
    await fc.assert(
      fc.property(
        fc.integer({ min: 0, max: 2 ** 48 - 1 }),
        fc.integer({ min: 0, max: 2 ** 32 - 1 }),
        (u48, u32) => {
          putUint48(target, 1, u48);
          expect(getUint48(target, 1)).toBe(u48);
          putUint32(target, 3, u32);
          expect(getUint32(target, 3)).toBe(u32);
        },
      ),
    );
  });

  test("sort in numeric order when they're encoded as bytes", async () => {
    const number = fc.integer({ min: 0, max: 2 ** 48 - 1 });
    await fc.assert(
      fc.property(number, number, (a, b) => {
        const [x, y] = [new Uint8Array(6), new Uint8Array(6)];
        putUint48(x, 0, a);
        putUint48(y, 0, b);
        expect(Math.sign(compareBytes(x, y))).toBe(Math.sign(a - b));
      }),
    );
  });
});

describe('CRC-32C', () => {
  test('matches the published check values, including those in RFC 3720', () => {
    expect(crc32c(utf8('123456789'))).toBe(0xe3069283);
    expect(crc32c(new Uint8Array(32))).toBe(0x8a9136aa);
    expect(crc32c(new Uint8Array(32).fill(0xff))).toBe(0x62a8ab43);
    expect(crc32c(Uint8Array.from({ length: 32 }, (_, i) => i))).toBe(0x46dd794e);
  });

  test('can be computed in chunks, and detects any single flipped bit', async () => {
    await fc.assert(
      fc.property(bytes(), bytes(), fc.nat(), (a, b, at) => {
        const whole = concatBytes(a, b);
        expect(crc32c(b, crc32c(a))).toBe(crc32c(whole));
        if (whole.length === 0) return;
        const flipped = whole.slice();
        flipped[at % whole.length]! ^= 1 << (at % 8);
        expect(crc32c(flipped)).not.toBe(crc32c(whole));
      }),
    );
  });
});
