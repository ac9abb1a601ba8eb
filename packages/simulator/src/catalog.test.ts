/** Tests every algorithm's costs and fault tolerance against what the catalog claims. */

import { describe, expect, test } from 'vitest';
import { CATALOG, findAlgorithm } from './catalog.ts';
import { compareCosts } from './cost-table.ts';
import { randomSetup, runTrial } from './trial.ts';

test("every algorithm's measured costs match theory", () => {
  const rows = compareCosts([4, 9]);
  expect(new Set(rows.map(({ algorithm }) => algorithm)).size).toBe(CATALOG.length);
  expect(rows.filter(({ isEqual }) => !isEqual)).toEqual([]);
});

describe('an algorithm survives the faults that it claims to tolerate', () => {
  test.each(CATALOG)('$name', (entry) => {
    // The last two seeds cover rare cases: a coordinator is replaced while it sleeps, and a
    // coordinator renews its lease after a pause.
    for (const seed of [...Array.from({ length: 30 }, (_, i) => i + 1), 5_402, 696_292_274]) {
      const problems = runTrial(entry, randomSetup(entry, seed));
      expect({ seed, problems }).toEqual({ seed, problems: [] });
    }
  });

  test.each([
    ['Lamport', 'reordered', 'two holders'],
    ['Ricart–Agrawala', 'lost', 'endless wait'],
  ] as const)('control: %s does not survive %s messages', (name, disorder, kind) => {
    const overrated = { ...findAlgorithm(name), tolerates: [disorder] };
    const seeds = [1, 2, 3, 4, 5, 6, 7, 8];
    const problems = seeds.flatMap((seed) => runTrial(overrated, randomSetup(overrated, seed)));
    expect(problems.map((problem) => problem.kind)).toContain(kind);
  });
});
