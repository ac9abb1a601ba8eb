/** Tests that each classic mistake causes damage, and that its fix doesn't. */

import { describe, expect, test } from 'vitest';
import { findDamage, MISTAKES } from './broken.ts';
import { describeStep } from './trace.ts';

describe.each(MISTAKES)('$name', (mistake) => {
  test('reproducibly causes its damage within 30 steps', () => {
    const steps = findDamage(mistake, mistake.seed);
    expect(steps?.length).toBeLessThanOrEqual(30);
    expect(findDamage(mistake, mistake.seed)).toEqual(steps);
  });

  test('control: causes no damage once the mistake is fixed', () => {
    for (let seed = 1; seed <= 50; seed++) {
      expect(findDamage(mistake, seed, false)).toBeUndefined();
    }
  });
});

test('each step in a trace describes what a member received and how it reacted', () => {
  const steps = findDamage(MISTAKES[1]!, MISTAKES[1]!.seed)!;
  expect(steps.slice(0, 4).map(describeStep)).toEqual([
    '     2.1 ms  member 1 requests the lock; sends REQUEST (time 1) to 0',
    '     7.8 ms  member 0 requests the lock; sends REQUEST (time 1) to 1',
    '    14.6 ms  member 0 receives REQUEST (time 1) from 1; sends REPLY (time 2) to 1',
    '    21.2 ms  member 1 receives REPLY (time 2) from 0; ENTERS',
  ]);
});
