/** Tests parsing fencing tokens. */

import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { parseToken, TOKEN_MAX } from './token.ts';

describe('a token', () => {
  test('can be parsed from a number, a string of digits, or a bigint', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: TOKEN_MAX }), (token) => {
        for (const form of [token, String(token), BigInt(token)])
          expect(parseToken(form)).toBe(token);
      }),
      { examples: [[1], [2 ** 53 - 1]] },
    );
  });

  test.each([
    '',
    '0',
    '-1',
    '+1',
    '01',
    ' 1',
    '1 ',
    '1n',
    '1.0',
    '1e3',
    '0x1f',
    '１',
    '9007199254740992',
    '9007199254740993',
    '99999999999999999999',
    0,
    -1,
    1.5,
    Number.NaN,
    2 ** 53,
    0n,
    -1n,
    2n ** 53n,
    null,
    undefined,
    {},
    ['1'],
  ])("can't be parsed from %s", (input) => {
    expect(() => parseToken(input)).toThrow(expect.objectContaining({ code: 'invalid-token' }));
  });
});
