import { expect, test } from 'vitest';
import { IdMap } from './id-map.ts';

test('keeps the order of its entries, and tells ids of both signs apart', () => {
  const map = new IdMap<bigint, string>();
  for (const id of [16n, -16n, 10n]) map.set(id, String(id));
  map.deleteOldest();
  expect([map.has(16n), map.get(-16n), map.size]).toEqual([false, '-16', 2]);
  expect([...map.values()]).toEqual(['-16', '10']);
});
