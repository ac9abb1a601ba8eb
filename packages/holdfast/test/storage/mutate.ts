/** Corrupts bytes for the storage fuzzers. */
import { type Bytes, concatBytes } from '../../src/base/bytes.ts';
import type { Random } from '../../src/base/random.ts';

/**
 * Changes, removes, duplicates, or inserts a few bytes, because nearly valid inputs find the most
 * bugs.
 */
export function mutate(bytes: Bytes, random: Random): Bytes {
  let out: Bytes = bytes.slice();
  for (let i = random.integer(0, 6); i > 0 && out.length > 0; i--) {
    const at = random.integer(0, out.length);
    const length = Math.min(out.length - at, random.integer(1, 40));
    switch (random.integer(0, 6)) {
      case 0:
        out[at] = random.integer(0, 256);
        break;
      case 1:
        out[at]! ^= 1 << random.integer(0, 8);
        break;
      case 2:
        out = concatBytes(out.subarray(0, at), out.subarray(at + length));
        break;
      case 3:
        out = concatBytes(out.subarray(0, at), out.subarray(at, at + length), out.subarray(at));
        break;
      case 4:
        out = concatBytes(out.subarray(0, at), random.bytes(length), out.subarray(at));
        break;
      default:
        out[at] = random.pick([0, 1, 0x7f, 0x80, 0xff]);
    }
  }
  return out;
}
