/** Tests the sliding window that detects replayed sequence numbers. */

import { expect, test } from 'vitest';
import { addNumber, type UsedNumbers } from './used-numbers.ts';

test("the replay window rejects a sequence number only if it's a duplicate or at least 1,024 behind", () => {
  const grant = { resource: 'a', token: 1, holder: undefined };
  const scattered = Array.from({ length: 2_000 }, (_, i) => 1 + i + ((i * i * 31) % 1_201));
  const far = 10 ** 14;
  const seen = new Set<number>();
  let used: UsedNumbers | undefined;
  for (const number of [...scattered, far, 1, far - 1_024, far - 1_023, far - 1_023, far]) {
    if (seen.has(number) || number <= Math.max(...seen) - 1_024) {
      expect(() => addNumber(grant, number, used)).toThrow('was already received');
      continue;
    }
    used = addNumber(grant, number, used);
    seen.add(number);
    expect(used[1].length).toBeLessThanOrEqual(256);
  }
});
