/** Finds possible mutations in source code, and applies them. */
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

export function compile(source: string): string {
  const tsconfigRaw = { compilerOptions: { verbatimModuleSyntax: true } };
  return transformSync(source, { loader: 'ts', tsconfigRaw }).code;
}

export function plant(source: string, { line, after }: Mutation): string {
  const lines = source.split('\n');
  lines[line - 1] = after;
  return lines.join('\n');
}
