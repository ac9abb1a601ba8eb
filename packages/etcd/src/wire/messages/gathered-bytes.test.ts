import { expect, test } from 'vitest';
import { concatBytes } from '../../../../holdfast/src/base/bytes.ts';
import { seededRandom } from '../../../../holdfast/src/base/random.ts';
import { GatheredBytes } from './gathered-bytes.ts';

test('returns all added and kept pieces in order', () => {
  const random = seededRandom(7);
  for (let round = 0; round < 50; round++) {
    const gathered = new GatheredBytes();
    const pieces = Array.from({ length: 10 }, (_, i) =>
      new Uint8Array(Math.floor(random.next() ** 4 * 60_000)).fill(i + 1),
    );
    for (const piece of pieces) {
      if (random.next() < 0.5) gathered.add(piece);
      else gathered.keep(piece);
    }
    const whole = concatBytes(...pieces);
    expect(gathered.length).toBe(whole.length);
    expect(Buffer.compare(gathered.take(), whole)).toBe(0);
    expect(gathered.length).toBe(0);
  }
});

test('does not keep the buffer of a short piece alive', () => {
  const gathered = new GatheredBytes();
  const chunk = new Uint8Array(65_536);
  gathered.keep(chunk.subarray(0, 100));
  chunk.fill(1);
  expect(gathered.take()).toEqual(new Uint8Array(100));
});
