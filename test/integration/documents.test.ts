/** Checks that generated documents are current and that links between documents work. */
import { existsSync, readFileSync } from 'node:fs';
import { basename, join, posix } from 'node:path';
import { expect, test } from 'vitest';
import { DOCUMENTS } from '../../scripts/documents.ts';
import { listFiles, listPages } from '../../scripts/markdown.ts';

test.each(Object.entries(DOCUMENTS))('%s is current (npm run docs)', async (path, make) => {
  expect(readFileSync(path, 'utf8')).toBe(await make());
});

const pages = listPages();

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

test('README links each tutorial', () => {
  const linked = linksOf(readFileSync('README.md', 'utf8'));
  expect(linked).toEqual(expect.arrayContaining(listFiles('docs/start')));
});

test('no page passes a variable to --url, because the CLI rejects passwords in arguments', () => {
  const passesUrl = (page: string) => /holdfast .*--url "?\$/.test(readFileSync(page, 'utf8'));
  expect(pages.filter(passesUrl)).toEqual([]);
});

test("the tutorial configures Drizzle Kit to leave Holdfast's schemas alone", () => {
  const page = readFileSync('docs/start/postgres.md', 'utf8');
  expect(page).toMatch(/\/\/ drizzle\.config\.ts[^`]*schemaFilter: \['public'\]/);
  // With options, Drizzle Kit ignores its configuration file.
  expect(page.match(/drizzle-kit push.*/g)).toEqual(['drizzle-kit push']);
});

test('control: a broken link is reported', () => {
  const text = 'See [one](gone.md), [two](https://example.com) and [three](LICENSE#top).';
  expect(brokenLinks('README.md', text)).toEqual([
    'README.md links to gone.md, which does not exist',
  ]);
});

test('every decision record has a unique number and a title', () => {
  const records = listPages().filter((path) => /\/adr\/\d{4}-/.test(path));
  const numbers = records.map((path) => basename(path).slice(0, 4));
  expect(numbers.filter((number, i) => numbers.indexOf(number) !== i)).toEqual([]);
  for (const path of records) {
    expect(readFileSync(path, 'utf8')).toMatch(/^# \S/);
  }
});
