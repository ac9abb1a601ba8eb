/** Tests escaping other libraries' resource names as lock names. */

import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { checkName } from '../model/names.ts';
import { escapeName, unescapeName } from './names.ts';

test('any string is escaped to a valid lock name, and can be unescaped again', async () => {
  const unit = fc.constantFrom('/', '%', 'u', '%u', '002f', '\0', '\ud800', '\udc00', '.holdfast');
  const roundTrip = (name: string) => unescapeName(checkName(escapeName(name), '')) === name;
  await fc.assert(fc.property(fc.string({ unit }), roundTrip), { numRuns: 2_000 });
});

test("an ordinary name isn't changed by escaping", () => {
  expect(escapeName('seats/7 at 50%.😀')).toBe('seats/7 at 50%.😀');
});
