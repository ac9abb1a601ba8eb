/**
 * Checks that the stable API stays small, and that everything else is labeled in the types and docs
 * (see docs/stability.md).
 */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { findBlocks, listFiles } from '../../scripts/markdown.ts';
import { listEntryPoints } from '../../scripts/reference.ts';

const STABLE_NAMES_MAX = 200;
const REPORT = readFileSync('test/holdfast.api.md', 'utf8');

const stable = listEntryPoints().filter(({ isStable }) => isStable);
const experimental = listEntryPoints().filter(({ isStable }) => !isStable);

/** Returns the names of an entry point's exports, as they appear in the API report. */
function listExports({ name }: { name: string }): string[] {
  const namespace = new RegExp(`namespace ${name.replace(/\W/g, '_')} \\{\\s+export \\{([^}]*)`);
  return namespace.exec(REPORT)![1]!.match(/(?<=^ +)\w+/gm)!;
}

/** The declarations that aren't tagged `@beta`, including those that only appear in a signature. */
const untagged = new Set(REPORT.match(/(?<=^\/\/ @public.*\n(?:abstract )?\w+ )\w+/gm));

test('the stable interface is small', () => {
  expect(untagged).toContain('connect');
  expect(untagged.size).toBeLessThanOrEqual(STABLE_NAMES_MAX);
});

test.each(experimental)('each name that only $name exports is tagged @beta', (entry) => {
  const shared = stable.flatMap(listExports);
  const own = listExports(entry).filter((name) => !shared.includes(name));
  expect(own.filter((name) => untagged.has(name))).toEqual([]);
});

test("docs that use an experimental entry point or method say that it's experimental", () => {
  const methods = ['LockClient', 'Grant', 'Holdfast'].flatMap((type) => {
    const [members] = new RegExp(`^\\w+ ${type}\\b.*?^\\}`, 'ms').exec(REPORT)!;
    return members.match(/(?<=\/\/ @beta.*\n +(?:readonly )?)\w+(?=[(<:])/g) ?? [];
  });
  expect(methods).toContain('group');
  const entries = experimental.map(({ name }) => name);
  const use = new RegExp(
    `from '(${entries.join('|')})'|(locks|db|client|grant)\\.(${methods.join('|')})\\b`,
  );
  const isMarked = (text: string): boolean => text.includes('> **Experimental:**');
  const unmarked = listFiles('docs')
    .filter((path) => path.endsWith('.md') && !path.includes('/adr/'))
    .flatMap((path) => {
      const sections = readFileSync(path, 'utf8').split(/^(?=## )/m);
      if (isMarked(sections[0]!)) return [];
      return sections
        .filter((text) => !isMarked(text) && findBlocks(text).some(({ code }) => use.test(code)))
        .map((text) => `${path}: ${text.split('\n')[0]}`);
    });
  expect(unmarked).toEqual([]);
});
