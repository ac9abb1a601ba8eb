/**
 * Type-checks the TypeScript blocks in the docs against the package tarball, in strict mode.
 *
 * - A block that starts with `// name.ts` is a file that other blocks on the page can import. If it
 *   imports Holdfast, it also starts a new program.
 * - Any other block continues the page's latest program. Its imports are hoisted, and its body gets
 *   its own scope.
 * - To declare names that the reader would supply, put a comment like
 *   `<!-- declare const pool: import('pg').Pool; -->` before a block. The names last until the next
 *   program.
 */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, posix } from 'node:path';
import { type Block, findBlocks } from '../../scripts/markdown.ts';
import { installPacked } from '../../scripts/packed.mjs';
import { tool } from '../../scripts/tool.mjs';

const IMPORT = /^import (type )?([^;'"]+?) from (['"].+?['"]);?/gm;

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
  let program: Block[] = [];
  const files = new Map([['_start.ts', program]]);
  for (const block of findBlocks(text).filter((b) => /^(ts|typescript)$/.test(b.language))) {
    const { file, line, code } = block;
    if (file === undefined) {
      program.push(block);
      continue;
    }
    const blocks = [block];
    files.set(files.has(file) ? file.replace(/\.\w+$/, `.${line}$&`) : file, blocks);
    if (/from 'holdfast\b/.test(code)) program = blocks;
  }
  return [...files].map(([file, blocks]) => [posix.join(page, file), joinBlocks(page, blocks)]);
}

function joinBlocks(page: string, blocks: readonly Block[]): Line[] {
  const hoisted = new Map<string, Line>();
  const bodies = blocks.flatMap(({ code, before, line, file }) => {
    for (const text of [...splitImports(code), ...splitDeclarations(before)]) {
      if (!hoisted.has(text)) hoisted.set(text, { text, origin: `${page}:${line}` });
    }
    const body = code.replace(IMPORT, (statement) => statement.replace(/.+/g, ''));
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
