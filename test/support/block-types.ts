/**
 * Type-checks the TypeScript blocks in the docs against the package tarball, in strict mode.
 *
 * - A block that starts with `// name.ts` is a file that other blocks on the page can import. If it
 *   imports Holdfast or `db.ts`, it also starts a new program, unless it's `db.ts` itself.
 * - Any other block continues the page's latest program. Its imports are hoisted, and its body gets
 *   its own scope.
 * - To declare names that the reader would supply, put a comment like
 *   `<!-- declare const pool: import('pg').Pool; -->` before a block. The names last until the next
 *   program.
 * - Each tab is checked separately, and blocks outside the tabs continue the first tab. A page that
 *   doesn't define `db.ts` gets the one from the setup guide's tab with the same label.
 */
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, posix } from 'node:path';
import { type Block, findBlocks } from '../../scripts/markdown.ts';
import { installPacked } from '../../scripts/packed.mjs';
import { tool } from '../../scripts/tool.mjs';
import { generatePrisma } from './orms/prisma.ts';

const IMPORT = /^import (type )?([^;'"]+?) from (['"].+?['"]);?/gm;
const SETUP = 'docs/guides/setup.md';
const FIRST_TAB = 'pg';

const compilerOptions = {
  strict: true,
  noEmit: true,
  target: 'esnext',
  lib: ['es2026', 'esnext.disposable'],
  types: ['node'],
  module: 'nodenext',
  allowImportingTsExtensions: true,
  // Node.js runs the samples by stripping their types, so type imports have to be marked.
  verbatimModuleSyntax: true,
  experimentalDecorators: true,
  skipLibCheck: true,
};

/** A line of a generated file, and its place in the page. */
interface Line {
  readonly text: string;
  readonly origin: string;
}

/** Takes the text of each page by its path. Resolves with the errors, such as `README.md:12: TS2304: …`. */
export async function checkBlockTypes(pages: Readonly<Record<string, string>>): Promise<string[]> {
  const files = new Map(Object.entries(pages).flatMap(([page, text]) => toFiles(page, text)));
  const project = mkdtempSync(join(tmpdir(), 'holdfast-blocks-'));
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(project, path)), { recursive: true });
    writeFileSync(join(project, path), text);
  };
  try {
    const { devDependencies } = JSON.parse(readFileSync('package.json', 'utf8'));
    await installPacked(project, [
      ...Object.keys(devDependencies),
      '@holdfast/byzantine',
      '@holdfast/etcd',
    ]);
    cpSync(generatePrisma(), join(project, SETUP, 'Prisma/generated/prisma'), { recursive: true });
    write('package.json', '{ "type": "module" }');
    write('tsconfig.json', JSON.stringify({ compilerOptions, files: [...files.keys()] }));
    for (const [path, lines] of files) write(path, lines.map(({ text }) => text).join('\n'));
    const output = await tool('tsc', '-p', project, '--pretty', 'false', '--singleThreaded');
    const errors = output?.replace(/\nCommand failed: .*/s, '').split(/\n(?! )/) ?? [];
    return errors.map((error) =>
      error.replace(
        /^.*?holdfast-blocks-\w+\/(.+?)\((\d+),\d+\): error/,
        (_, path, line) => `${files.get(path)?.[line - 1]?.origin ?? path}:`,
      ),
    );
  } finally {
    rmSync(project, { recursive: true, force: true });
  }
}

function toFiles(page: string, text: string): [string, Line[]][] {
  const blocks = findBlocks(text).filter(({ language }) => /^(ts|typescript)$/.test(language));
  return [...Map.groupBy(blocks, ({ tab }) => tab ?? FIRST_TAB)].flatMap(([tab, inTab]) => {
    const folder = posix.join(page, tab);
    const setup = `export * from '${posix.relative(folder, posix.join(SETUP, tab, 'db.ts'))}';`;
    const files = new Map([['db.ts', [{ text: setup, origin: page }]]]);
    for (const [file, parts] of groupByFile(inTab)) files.set(file, joinBlocks(page, parts));
    return [...files].map(([file, lines]): [string, Line[]] => [posix.join(folder, file), lines]);
  });
}

function groupByFile(all: readonly Block[]): Map<string, Block[]> {
  let program: Block[] = [];
  const files = new Map([['_start.ts', program]]);
  for (const block of all) {
    const { file, line, code } = block;
    if (file === undefined) {
      program.push(block);
      continue;
    }
    const blocks = [block];
    files.set(files.has(file) ? file.replace(/\.\w+$/, `.${line}$&`) : file, blocks);
    if (file !== 'db.ts' && /from '(holdfast\b|\.\/db\.ts)/.test(code)) program = blocks;
  }
  return files;
}

function joinBlocks(page: string, blocks: readonly Block[]): Line[] {
  const hoisted = new Map<string, Line>();
  const bodies = blocks.flatMap(({ code, before, line, file }) => {
    for (const text of [...splitImports(code), ...splitDeclarations(before)]) {
      if (!hoisted.has(text)) hoisted.set(text, { text, origin: `${page}:${line}` });
    }
    // Without `void`, the blocks after an exit would be unreachable, which turns off narrowing.
    const body = code
      .replace(IMPORT, (statement) => statement.replace(/.+/g, ''))
      .replace(/^process\.exit\(/m, 'void $&');
    const scoped = `{${body.replace(/^export default /gm, 'void ').replace(/^export /gm, '')}}`;
    return (file ? body : scoped)
      .split('\n')
      .map((text, index) => ({ text, origin: `${page}:${line + index}` }));
  });
  return [...hoisted.values(), ...bodies];
}

/** One statement for each name, so that blocks can repeat an import. */
function splitImports(code: string): string[] {
  return [...code.matchAll(IMPORT)].flatMap(([, type = '', clause = '', from]) => {
    const [plain = [], named = []] = clause
      .split(/[{}]/)
      .map((names) => names.match(/[^,\s]+( [^,\s]+)*/g) ?? []);
    return [...plain.map((name) => type + name), ...named.map((name) => `{ ${type}${name} }`)].map(
      (binding) => `import ${binding} from ${from};`,
    );
  });
}

function splitDeclarations(text: string): string[] {
  return [...text.matchAll(/<!--\s*(declare [\s\S]*?)-->/g)]
    .flatMap(([, all = '']) => all.split(/(?=\bdeclare )/))
    .map((declaration) => declaration.replace(/\s+/g, ' ').trim());
}
