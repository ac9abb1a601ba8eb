import { expect, test } from 'vitest';
import { validateGrant } from './grant.ts';

test('an empty name of the authority counts as none', () => {
  expect(validateGrant({ lock: 'a', token: 5, authorityName: '' }).authorityName).toBeUndefined();
});

test('an authority name is limited to 64 characters, because guards store it', () => {
  const read = (length: number) =>
    validateGrant({ lock: 'a', token: 5, authorityName: 'x'.repeat(length) });
  expect(read(64).authorityName).toHaveLength(64);
  expect(() => read(65)).toThrow(expect.objectContaining({ code: 'invalid-token' }));
});
