/** Tests how measurements are judged against their requirements. */

import { expect, test } from 'vitest';
import type { Figure } from './figures.ts';
import { judge } from './verdict.ts';

const stale: Figure = {
  what: 'Stale caches',
  unit: 'share',
  required: { atMost: 0 },
  theory: 0.19,
  measured: 0.19,
  error: 0,
  agrees: true,
};

test('a measurement that misses its requirement makes the run broken, even if theory predicted it', () => {
  expect(judge([{ ...stale, measured: 0 }, stale])).toEqual({
    isBroken: true,
    label: 'Broken',
    reason: 'Stale caches: 19% (must be 0%).',
  });
});

test.each([
  [{ atMost: 0.19 }, false],
  [{ atMost: 0.18 }, true],
  [{ atLeast: 0.19 }, false],
  [{ atLeast: 0.2 }, true],
])('a run is broken only if its measurement crosses the limit (%j: %s)', (required, isBroken) => {
  expect(judge([{ ...stale, required }]).isBroken).toBe(isBroken);
});

test("a requirement that couldn't be measured counts as missed", () => {
  expect(judge([{ ...stale, measured: Number.NaN }]).isBroken).toBe(true);
});
