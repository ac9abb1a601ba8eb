import fc from 'fast-check';
import { expect, test } from 'vitest';
import type { Stream } from './stream.ts';
import { StreamTable } from './stream-table.ts';

test('behaves like a Map for any order of opening and closing streams', () => {
  const step = fc.record({ opens: fc.nat(40), skipped: fc.nat(3), ends: fc.array(fc.nat(60)) });
  fc.assert(
    fc.property(fc.array(step, { maxLength: 30 }), (steps) => {
      const table = new StreamTable();
      const map = new Map<number, Stream>();
      let id = 1;
      for (const { opens, skipped, ends } of steps) {
        for (let i = 0; i < opens; i++) {
          id += 2 + 2 * skipped;
          const stream = { id } as Stream;
          table.add(stream, id);
          map.set(id, stream);
        }
        for (const place of ends) {
          const ending = [...map.keys()][place] ?? id + 1;
          table.delete(ending);
          table.delete(ending);
          map.delete(ending);
          expect(table.get(ending)).toBeUndefined();
        }
        expect(table.size).toBe(map.size);
        expect(table.headerBytes).toBe([...map.keys()].reduce((sum, open) => sum + open, 0));
        expect(table.all()).toEqual([...map.values()]);
        for (const [open, one] of map) expect(table.get(open)).toBe(one);
      }
      table.clear();
      expect([table.size, table.all(), table.get(id)]).toEqual([0, [], undefined]);
    }),
  );
});
