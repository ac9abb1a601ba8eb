import { expect, test } from 'vitest';
import { readGrant } from './grant.ts';

test('an empty name of the authority counts as none', () => {
  expect(readGrant({ lock: 'a', token: 5n, authorityName: '' }).authorityName).toBeUndefined();
});
