import { expect, test } from 'vitest';
import { RecentResets } from './recent-resets.ts';

test('every reset stream stays known, however many follow and in whatever order', () => {
  const resets = new RecentResets();
  const ids = Array.from({ length: 300 }, (_, i) => 601 - 2 * i);
  for (const id of ids) resets.add(id);
  expect(ids.filter((id) => !resets.has(id))).toEqual([]);
  expect(resets.has(603)).toBe(false);
});
