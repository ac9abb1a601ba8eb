import { expect, test } from 'vitest';
import { FIRST_MS, tokenByClock } from './new-epoch.ts';

test('a new epoch starts 100 tokens higher for each millisecond', () => {
  expect(tokenByClock(FIRST_MS + 7)).toBe(700);
});

test('a clock that is far ahead uses up exactly half of the tokens', () => {
  expect(tokenByClock(Date.UTC(2200, 0, 1))).toBe(2 ** 47);
});
