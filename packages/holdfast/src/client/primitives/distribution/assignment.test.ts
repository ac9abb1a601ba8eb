/** Tests the rule that assigns names to replicas. */

import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { assign, toNameId } from './assignment.ts';

const IDS = Array.from({ length: 1_000 }, (_, at) => toNameId(`tenant-${at}`));
const TOKEN = fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER });

const assignTo = (tokens: readonly number[], ids = IDS) =>
  assign(new Map(tokens.map((token) => [token, ids])));

test('each name is assigned to a replica that lists it, regardless of the order of the lists', async () => {
  const entries = fc.array(fc.tuple(TOKEN, fc.shuffledSubarray(IDS.slice(0, 20))));
  await fc.assert(
    fc.property(entries, (all) => {
      const lists = new Map(all);
      const assigned = assign(lists);
      for (const id of [...lists.values()].flat())
        expect(lists.get(assigned.get(id)!)).toContain(id);
      expect(assign(new Map([...lists].reverse()))).toEqual(assigned);
    }),
  );
});

test('when all replicas list the same names, their shares differ by at most one', async () => {
  await fc.assert(
    fc.property(fc.uniqueArray(TOKEN, { minLength: 1 }), fc.nat(50), (tokens, count) => {
      const owners = [...assignTo(tokens, IDS.slice(0, count)).values()];
      const shares = tokens.map((token) => owners.filter((owner) => owner === token).length);
      expect(Math.max(...shares) - Math.min(...shares)).toBeLessThanOrEqual(1);
    }),
  );
});

test.each([2, 3, 4, 5, 6, 7, 8])(
  'adding replica %i reassigns at most 1.5 times its share of the names',
  (count) => {
    for (let first = 1; first < 200; first += 10) {
      const tokens = Array.from({ length: count }, (_, at) => first + at);
      const [before, after] = [assignTo(tokens.slice(0, -1)), assignTo(tokens)];
      const moved = IDS.filter((id) => before.get(id) !== after.get(id));
      expect(moved.length).toBeLessThanOrEqual((1.5 * IDS.length) / count);
    }
  },
);

test("the assignment rule doesn't change, because replicas on different versions must agree", () => {
  const ids = IDS.slice(0, 30);
  const assigned = assign(
    new Map([
      [1, ids],
      [2, ids],
      [3, ids.slice(5)],
    ]),
  );
  expect([ids[0], ids.map((id) => assigned.get(id)).join('')]).toMatchInlineSnapshot(`
    [
      "0e74f59a0da956309a2fb17e",
      "112213331131122321123222333123",
    ]
  `);
});
