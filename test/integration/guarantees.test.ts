/** Checks that docs/guarantees.md names real experiments, and counts its exceptions truly. */
import { existsSync, readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

const PAGE = readFileSync('docs/guarantees.md', 'utf8');

test('every experiment that the page names exists', () => {
  const tables = PAGE.match(/\| experiments \|\n(\|.*\n)+/g)!.join('');
  const lastCells = tables.match(/[^|]+\|$/gm)!.join('');
  const names = [...lastCells.matchAll(/`(.+?)`/g)].map(([, name]) => name);
  expect(names.length).toBeGreaterThan(30);
  expect(names.filter((name) => !existsSync(`test/experiments/${name}.ts`))).toEqual([]);
});

test('the page has as many exceptions as it says', () => {
  const length = Number(/(\d+) known exceptions/.exec(PAGE)![1]);
  const numbers = PAGE.match(/^\d+(?=\. )/gm)!.map(Number);
  expect(numbers).toEqual(Array.from({ length }, (_, index) => index + 1));
});
