/** Tests the logic that decides which digits of a fencing token are emphasized. */
import { expect, test } from 'vitest';
import { countSharedDigits, TOKEN_PATTERN } from './token-digits.ts';

test.for([
  ['consecutive tokens share all but the last digit', [22122605953103, 22122605953104], 13],
  ['the digits that a carry changes are not shared', [22122605953099, 22122605953100], 11],
  ['matching digits after the first difference are not shared', [51234, 52234], 1],
  ['a digit is only shared if every token has it', [1235, 1299, 1234], 2],
  ['tokens of different lengths share no digits', [100, 1000], 0],
  ['a single token has nothing to be compared with', [22122605953103], undefined],
  ['equal tokens have no difference to show', [42, 42], undefined],
  ['an empty list has no tokens to compare', [], undefined],
] as const)('%s', ([, tokens, shared]) => {
  expect(countSharedDigits(tokens)).toBe(shared);
});

test('the token pattern ignores the other numbers in a sentence', () => {
  const text = '2 tries by worker-1 with token 103, but seat 7 has seen token 104.';
  expect(text.match(TOKEN_PATTERN)).toEqual(['103', '104']);
  expect('103'.match(TOKEN_PATTERN)).toEqual(['103']);
});
