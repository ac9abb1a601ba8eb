/** Tests validating a grant's backend ID. */

import { expect, test } from 'vitest';
import { validateGrant } from './grant.ts';

test('an empty backend ID is treated as missing', () => {
  expect(validateGrant({ lock: 'a', token: 5, backendId: '' }).backendId).toBeUndefined();
});

test('a backend ID is limited to 64 characters, because guards store it', () => {
  const read = (length: number) =>
    validateGrant({ lock: 'a', token: 5, backendId: 'x'.repeat(length) });
  expect(read(64).backendId).toHaveLength(64);
  expect(() => read(65)).toThrow(expect.objectContaining({ code: 'invalid-token' }));
});
