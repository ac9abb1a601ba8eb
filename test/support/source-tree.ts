/**
 * Reads the repository's TypeScript files for the architecture tests, and provides each file's
 * text, comment-free code, and imports. It doesn't use the compiler, so it only takes milliseconds.
 */

import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { LIBRARY } from '../../scripts/workspaces.mjs';

const FOLDERS = ['packages', 'test', 'scripts', 'bench', 'examples', 'demo'] as const;

export interface SourceFile {
  readonly path: string;
  readonly text: string;
  /** The text with comments replaced by spaces, so that positions stay the same. */
  readonly code: string;
  /**
   * The targets of all imports, as written: static, side-effect and dynamic imports, and
   * re-exports.
   */
  readonly imports: readonly string[];
}

export type SourceTree = ReadonlyMap<string, SourceFile>;

function sourceFile(path: string, text: string): SourceFile {
  const code = withoutComments(text);
  return { path, text, code, imports: importsOf(code) };
}

/** Builds a tree from the given file contents, so that a test can plant violations. */
export function plantedTree(files: Readonly<Record<string, string>>): SourceTree {
  return new Map(Object.entries(files).map(([path, text]) => [path, sourceFile(path, text)]));
}

export function readTree(root = '.'): SourceTree {
  const tree = new Map<string, SourceFile>();
  for (const folder of FOLDERS) {
    if (!existsSync(join(root, folder))) continue;
    for (const name of readdirSync(join(root, folder), { recursive: true, encoding: 'utf8' })) {
      if (!/\.(tsx?|mts|mjs)$/.test(name) || /\b(dist|node_modules)\b/.test(name)) continue;
      const path = posix.join(folder, name.replaceAll('\\', '/'));
      tree.set(path, sourceFile(path, readFileSync(join(root, path), 'utf8')));
    }
  }
  return tree;
}

export function isTest(path: string): boolean {
  return path.endsWith('.test.ts');
}

/** Resolves a relative reference from the file that contains it. */
export function resolveFrom(path: string, reference: string): string {
  return posix.join(posix.dirname(path), reference);
}

/** Finds the files that define the names that `file` imports from the library's entry points. */
export function importedFromLibrary(file: SourceFile, tree: SourceTree): string[] {
  return namedImports(file).flatMap(({ name, from }) => {
    const entry = tree.get(LIBRARY.entryPoints.find((one) => one.name === from)?.source ?? '');
    if (!entry) return [];
    const passedOn = namedImports(entry).find((one) => one.name === name);
    return passedOn ? resolveFrom(entry.path, passedOn.from) : entry.path;
  });
}

/** Each name that a file imports or re-exports. */
export function namedImports({ code }: SourceFile): { name: string; from: string }[] {
  return [...code.matchAll(/^(?:import|export) (?:type )?\{([^}]*)\} from '(.*)'/gm)].flatMap(
    ([, list, from]) =>
      (list!.replace(/\btype | as \w+/g, '').match(/\w+/g) ?? []).map((name) => ({
        name,
        from: from!,
      })),
  );
}

const PIECES = new RegExp(
  [
    /\/\*[\s\S]*?\*\//, // a block comment
    /\/\/[^\n]*/, // a line comment
    /'(?:\\.|[^'\\\n])*'|"(?:\\.|[^"\\\n])*"|`(?:\\.|[^`\\])*`/, // a string
    /(?<=[=(,:!&|?{};[\n]\s*)\/(?![*/])(?:\\.|\[(?:\\.|[^\]\\\n])*\]|[^/\\\n[])+\//, // a regular expression
  ]
    .map((piece) => piece.source)
    .join('|'),
  'g',
);

function withoutComments(text: string): string {
  return text.replace(PIECES, (piece) =>
    piece.startsWith('/*') || piece.startsWith('//') ? piece.replace(/[^\n]/g, ' ') : piece,
  );
}

function importsOf(code: string): string[] {
  const statements = /(?:^|[;\n}])\s*(?:import|export)\b[^;'"`]*?\bfrom\s*['"]([^'"]+)['"]/g;
  const sideEffects = /(?:^|[;\n])\s*import\s*['"]([^'"]+)['"]/g;
  const dynamic = /\b(?:import|require)\(\s*['"`]([^'"`]+)['"`]/g;
  return [statements, sideEffects, dynamic].flatMap((pattern) =>
    [...code.matchAll(pattern)].map((match) => match[1]!),
  );
}
