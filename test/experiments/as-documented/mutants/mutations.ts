/** Finds places in source code where a small fault can be planted, and plants it. */
import { transformSync } from 'esbuild';

export interface Mutation {
  readonly file: string;
  /** From 1. */
  readonly line: number;
  readonly before: string;
  readonly after: string;
}

/** Each replaces the first match in a line. Spaces tell comparisons from type parameters. */
const REPLACEMENTS: readonly (readonly [RegExp, string])[] = [
  [/ === /, ' !== '],
  [/ !== /, ' === '],
  [/ < /, ' <= '],
  [/ <= /, ' < '],
  [/ > /, ' >= '],
  [/ >= /, ' > '],
  [/ && /, ' || '],
  [/ \|\| /, ' && '],
  [/\(!/, '('],
  [/ \+ 1\b/, ''],
  [/ - 1\b/, ''],
  [/\btrue\b/, 'false'],
  [/\bfalse\b/, 'true'],
  // A call whose result is not used.
  [/^(\s+)(?:await |void )?(?!return\b|throw\b|super\b)[\w#.?![\]]+\(.*\);$/, '$1;'],
];
const COMMENT_OR_TYPE = /^\s*(\/\/|\/?\*|import\b|export (type|interface)\b|readonly\b|type\b)/;

export function mutationsOf(file: string, source: string): Mutation[] {
  return source.split('\n').flatMap((text, index) => {
    if (COMMENT_OR_TYPE.test(text)) return [];
    return REPLACEMENTS.filter(([found]) => found.test(text)).map(([found, replacement]) => ({
      file,
      line: index + 1,
      before: text,
      after: text.replace(found, replacement),
    }));
  });
}

/** False if the mutation changes only a type, so that the same code runs. */
export function changesCode(source: string, mutation: Mutation): boolean {
  try {
    return compile(plant(source, mutation)) !== compile(source);
  } catch {
    // Every test notices a syntax error, which would flatter the result.
    return false;
  }
}

/** Where the changed line begins in the compiled code, to which V8's coverage refers. */
export function offsetOfLine(source: string, mutation: Mutation): number {
  const [original, changed] = [compile(source), compile(plant(source, mutation))];
  let offset = 0;
  while (original[offset] === changed[offset]) offset++;
  const start = original.lastIndexOf('\n', offset) + 1;
  return start + original.slice(start).search(/[^\s}]/);
}

/** Gives the same code as `scripts/typescript-hooks.mjs`. */
function compile(source: string): string {
  return transformSync(source, { loader: 'ts', target: 'node20' }).code;
}

export function plant(source: string, { line, after }: Mutation): string {
  const lines = source.split('\n');
  lines[line - 1] = after;
  return lines.join('\n');
}
