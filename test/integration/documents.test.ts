/** Checks that generated documents are current and that links between documents work. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { expect, test } from 'vitest';
import { DOCUMENTS } from '../../scripts/documents.ts';

test.each(Object.entries(DOCUMENTS))('%s is current (npm run docs)', (path, make) => {
  expect(readFileSync(path, 'utf8')).toBe(make());
});

const pages = [
  ...readdirSync('.').filter((name) => name.endsWith('.md')),
  ...['docs', 'bench', 'examples']
    .filter((folder) => existsSync(folder))
    .flatMap((folder) =>
      readdirSync(folder, { recursive: true, encoding: 'utf8' })
        .filter((name) => name.endsWith('.md'))
        .map((name) => posix.join(folder, name)),
    ),
];

/** The files and folders that a document links to. */
function linksOf(text: string): string[] {
  return [...text.matchAll(/\]\(([^)\s]+)\)/g)]
    .map((match) => match[1]!.split('#')[0]!)
    .filter((target) => target !== '' && !/^[a-z]+:/.test(target));
}

function brokenLinks(page: string, text: string): string[] {
  return linksOf(text)
    .filter((target) => !existsSync(join(posix.dirname(page), target)))
    .map((target) => `${page} links to ${target}, which does not exist`);
}

test('every link between documents has a target', () => {
  expect(pages.flatMap((page) => brokenLinks(page, readFileSync(page, 'utf8')))).toEqual([]);
});

test('the package contains every document that its README links to', () => {
  const { files } = JSON.parse(readFileSync('package.json', 'utf8'));
  const isPacked = (path: string): boolean =>
    (files.includes('*.md') && /^[^/]+\.md$/.test(path)) ||
    files.some((entry: string) => `${path}/`.startsWith(`${entry}/`));
  const missing = linksOf(readFileSync('README.md', 'utf8')).filter((path) => !isPacked(path));
  expect(missing).toEqual([]);
});

test('README links the pages that users need first', () => {
  const linked = linksOf(readFileSync('README.md', 'utf8'));
  const pages = ['production', 'recipes', 'server', 'errors'].map((name) => `docs/${name}.md`);
  expect(linked).toEqual(expect.arrayContaining(pages));
});

const { exports: ENTRIES } = JSON.parse(readFileSync('package.json', 'utf8'));

/** The names that the examples of a document import from the package, although it does not export them. */
function missingExports(page: string, text: string): string[] {
  const imports = [...text.matchAll(/import \{([^}]*)\} from '(holdfast\b[^']*)'/g)];
  return imports.flatMap(([, names = '', module = '']) => {
    const path = ENTRIES[module.replace('holdfast', '.')]?.['holdfast/source'];
    const source = path ? readFileSync(path, 'utf8') : '';
    const isExported = (name: string): boolean =>
      new RegExp(`^export (\\w+ )*(\\{[^}]*\\b)?${name}\\b`, 'm').test(source);
    return [...names.matchAll(/(?:type )?(\w+)/g)]
      .filter(([, name = '']) => !isExported(name))
      .map(([, name]) => `${page} imports ${name} from ${module}, which does not export it`);
  });
}

test('examples import only what the package exports', () => {
  expect(pages.flatMap((page) => missingExports(page, readFileSync(page, 'utf8')))).toEqual([]);
});

test('control: an import of an unknown name or module is reported', () => {
  const names = 'Client, type Clock, connect, connec, openMemory';
  const text = `import { ${names} } from 'holdfast';\nimport { a } from 'holdfast/b';`;
  expect(missingExports('README.md', text)).toEqual([
    'README.md imports connec from holdfast, which does not export it',
    'README.md imports openMemory from holdfast, which does not export it',
    'README.md imports a from holdfast/b, which does not export it',
  ]);
});

test('control: a broken link is reported', () => {
  const text = 'See [one](gone.md), [two](https://example.com) and [three](LICENSE#top).';
  expect(brokenLinks('README.md', text)).toEqual([
    'README.md links to gone.md, which does not exist',
  ]);
});

test('every decision record has a unique number and a title', () => {
  const records = readdirSync('docs/adr').filter((name) => /^\d{4}-/.test(name));
  const numbers = records.map((name) => name.slice(0, 4));
  expect(numbers.filter((number, i) => numbers.indexOf(number) !== i)).toEqual([]);
  for (const name of records) {
    expect(readFileSync(join('docs/adr', name), 'utf8')).toMatch(/^# \S/);
  }
});
