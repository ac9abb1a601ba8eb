import { expect, test } from 'vitest';
import { readGrant } from './grant.ts';

test('an empty name of the authority counts as none', () => {
  expect(readGrant({ lock: 'a', token: 5n, authorityName: '' }).authorityName).toBeUndefined();
});

test('an authority name of more than 64 characters is refused, because guards would store it', () => {
  const read = (length: number) =>
    readGrant({ lock: 'a', token: 5n, authorityName: 'x'.repeat(length) });
  expect(read(64).authorityName).toHaveLength(64);
  expect(() => read(65)).toThrow(expect.objectContaining({ code: 'token-invalid' }));
});
