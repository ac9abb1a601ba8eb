/** Tests generated job IDs. */

import { expect, test } from 'vitest';
import { generateJobId } from './job-ids.ts';

test('generated IDs sort in creation order, even in a burst or when the clock goes back', () => {
  const nowMs = Date.UTC(2030, 0);
  const times = [...Array<number>(10_000).fill(nowMs), nowMs - 60_000, nowMs + 60_000.5];
  const ids = times.map((ms) => generateJobId(ms));
  expect([...new Set(ids)].sort()).toEqual(ids);
  expect(ids[0]).toMatch(/^[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/);
  expect(Number.parseInt(ids[0]!.replace('-', '').slice(0, 12), 16)).toBe(nowMs);
});
