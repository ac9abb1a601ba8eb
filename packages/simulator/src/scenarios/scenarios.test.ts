/** Tests that every scenario matches theory and gets the expected verdict. */

import { describe, expect, test } from 'vitest';
import { MISTAKES } from '../broken.ts';
import { simulate } from '../simulate.ts';
import { reportVariant, SCENARIOS } from './index.ts';
import { mistakes } from './mistakes.ts';
import { routers } from './routers.ts';

describe.each(SCENARIOS)('$title', ({ variants }) => {
  test.each(variants)(
    '$name matches theory, and is broken only if it is meant to be',
    (variant) => {
      const { figures, verdict } = reportVariant(variant);
      expect(figures.filter(({ agrees }) => !agrees)).toEqual([]);
      // Without a requirement, a variant could never be broken.
      expect(figures.some(({ required }) => required)).toBe(true);
      expect(verdict.isBroken, verdict.reason).toBe(variant.isMeantToFail ?? false);
    },
  );
});

test('every classic mistake can be run as a scenario', () => {
  const failing = mistakes.variants.filter(({ isMeantToFail }) => isMeantToFail);
  expect(failing.map(({ name }) => name)).toEqual(MISTAKES.map(({ name }) => name));
});

test("the standby router takes over with the witness's vote when the active router crashes", () => {
  const [{ setup, untilMs }] = routers.variants as [(typeof routers.variants)[0]];
  const { holders } = simulate(setup(1), { untilMs });
  expect({ faults: setup(1).faults, holders }).toEqual({
    faults: [{ atMs: 1_500, type: 'crash', member: 1 }],
    holders: [0],
  });
});
