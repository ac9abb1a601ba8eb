/**
 * Checks that the code links to real pages, and that the guarantees cite real proofs and count
 * their exceptions correctly.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { names } from '../../scripts/catalog.ts';
import { listFiles } from '../../scripts/markdown.ts';

const PAGE = readFileSync('docs/guarantees.md', 'utf8');

test('every experiment that the guarantees page cites exists', () => {
  const tables = PAGE.match(/\| Tests \|\n(\|.*\n)+/g)!.join('');
  const lastCells = tables.match(/[^|]+\|$/gm)!.join('');
  const named = [...lastCells.matchAll(/`([\w-]+).*?`/g)].map(([, name]) => name);
  expect(named.length).toBeGreaterThan(30);
  expect(named.filter((name) => !names('prove').includes(name!))).toEqual([]);
});

test('the guarantees page states its number of exceptions correctly', () => {
  const length = Number(/(\d+) known exceptions/.exec(PAGE)![1]);
  const numbers = PAGE.match(/^\d+(?=\. )/gm)!.map(Number);
  expect(numbers).toEqual(Array.from({ length }, (_, index) => index + 1));
});

test('every page that a message or comment links to exists', () => {
  const named = readdirSync('packages')
    .map((name) => `packages/${name}/src`)
    .flatMap(listFiles)
    .flatMap(
      (path) => readFileSync(path, 'utf8').match(/(?<![\w/])docs\/[\w/-]+(\.(md|json))?/g) ?? [],
    );
  expect(named.length).toBeGreaterThan(10);
  expect(named.filter((path) => !existsSync(path))).toEqual([]);
});
