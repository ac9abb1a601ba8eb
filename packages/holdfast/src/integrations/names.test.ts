import fc from 'fast-check';
import { expect, test } from 'vitest';
import { checkName } from '../model/names.ts';
import { escapeName, unescapeName } from './names.ts';

test('any text becomes a valid name of its own', () => {
  const unit = fc.constantFrom('/', '%', 'u', '%u', '002f', '\0', '\ud800', '\udc00', '.holdfast');
  const roundTrip = (name: string) => unescapeName(checkName(escapeName(name), '')) === name;
  fc.assert(fc.property(fc.string({ unit }), roundTrip), { numRuns: 2_000 });
});

test('an ordinary name stays as it is', () => {
  expect(escapeName('seats/7 at 50%.😀')).toBe('seats/7 at 50%.😀');
});
