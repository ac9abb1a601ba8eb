/** Finds the Markdown pages of the repository, and the code blocks in them. */
import { readdirSync } from 'node:fs';

export interface Block {
  readonly language: string;
  readonly code: string;
  /** Of the first line of code, counted from 1. */
  readonly line: number;
  /** From a first line such as `// book.ts`. */
  readonly file: string | undefined;
  /** The text between the previous block and this one. */
  readonly before: string;
}

/** Leaves out hidden files and installed packages. */
export function listFiles(folder: string): string[] {
  return readdirSync(folder, { withFileTypes: true })
    .filter(({ name }) => !name.startsWith('.') && name !== 'node_modules')
    .flatMap((entry) => {
      const path = `${folder}/${entry.name}`;
      return entry.isDirectory() ? listFiles(path) : path;
    });
}

export function listPages(): string[] {
  const nested = ['docs', 'examples', 'deploy', 'packages/etcd/adr'].flatMap(listFiles);
  return [...readdirSync('.'), ...nested, 'bench/RESULTS.md'].filter((path) =>
    path.endsWith('.md'),
  );
}

export function findBlocks(text: string): Block[] {
  let end = 0;
  return [...text.matchAll(/^( *)```(\w*).*\n([\s\S]*?)^\1```$/gm)].map((match) => {
    const [whole, indent, language = '', body = ''] = match;
    const code = body.replace(new RegExp(`^${indent}`, 'gm'), '');
    const before = text.slice(end, match.index);
    end = match.index + whole.length;
    const line = text.slice(0, match.index).split('\n').length + 1;
    return { language, code, line, before, file: /^\/\/ (\S+\.[cm]?[jt]s)\b/.exec(code)?.[1] };
  });
}

/** The anchor of a heading, as git hosts make it. */
export function toSlug(heading: string): string {
  return heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-');
}

export const GENERATED = '<!-- Made by `npm run docs`; edit its source instead. -->';
