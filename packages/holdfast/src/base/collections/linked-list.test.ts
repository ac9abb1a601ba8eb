/** Compares the linked list with a Set. */

import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { type Link, LinkedList } from './linked-list.ts';

it('a linked list keeps its values in the same order as a Set', async () => {
  await fc.assert(
    fc.property(fc.array(fc.option(fc.nat())), (steps) => {
      const [list, model, links] = [
        new LinkedList<number>(),
        new Set<number>(),
        [] as Link<number>[],
      ];
      for (const step of steps) {
        const link = step === null ? undefined : links[step % links.length];
        if (link) {
          expect(list.delete(link)).toBe(model.delete(link.value));
        } else {
          model.add(links.length);
          links.push(list.add(links.length));
        }
      }
      const values: number[] = [];
      list.drain((value) => values.push(value));
      expect(values).toEqual([...model]);
      expect(list.first).toBeUndefined();
    }),
  );
});
