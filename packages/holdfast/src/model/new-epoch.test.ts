/** Tests how a new epoch's first token is derived from the clock. */

import { expect, test } from 'vitest';
import { FIRST_MS, tokenByClock } from './new-epoch.ts';

test("a new epoch's first token increases by 100 for each millisecond on the clock", () => {
  expect(tokenByClock(FIRST_MS + 7)).toBe(700);
});

test("a clock that's far in the future uses up no more than half of the token range", () => {
  expect(tokenByClock(Date.UTC(2200, 0, 1))).toBe(2 ** 47);
});
