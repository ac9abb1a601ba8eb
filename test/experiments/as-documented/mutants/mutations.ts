/** Finds possible mutations in source code, and applies them. */
import { transformSync } from 'esbuild';

export interface Mutation {
  readonly file: string;
  /** The line number, starting at 1. */
  readonly line: number;
  /**
   * How many earlier lines have the same text. We use this to find the line again if it has moved.
   */
  readonly twinsAbove: number;
  readonly before: string;
  readonly after: string;
}

/** A mutation that was picked for a run. */
export interface Mutant extends Mutation {
  /** The mutant's number within its run, starting at 1. */
  readonly number: number;
}

/** How much of a line the log shows on each side of a mutation. */
const CONTEXT_CHARACTERS = 100;

/**
 * Each rule replaces the first match in a line. The spaces around `<` and `>` keep them from
 * matching type parameters.
 */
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
  // Remove a call whose result isn't used.
  [/^(\s+)(?:await |void )?(?!return\b|throw\b|super\b)[\w#.?![\]]+\(.*\);$/, '$1;'],
];
const COMMENT_OR_TYPE = /^\s*(\/\/|\/?\*|import\b|export (type|interface)\b|readonly\b|type\b)/;

export function mutationsOf(file: string, source: string): Mutation[] {
  return source.split('\n').flatMap((text, index, lines) => {
    if (COMMENT_OR_TYPE.test(text)) return [];
    return REPLACEMENTS.filter(([found]) => found.test(text)).map(([found, replacement]) => ({
      file,
      line: index + 1,
      twinsAbove: lines.slice(0, index).filter((other) => other === text).length,
      before: text,
      after: text.replace(found, replacement),
    }));
  });
}

/** Returns false if the mutation only changes a type, or doesn't compile. */
export function changesCode(source: string, mutation: Mutation): boolean {
  try {
    return compile(plant(source, [mutation])) !== compile(source);
  } catch {
    // Skip mutations that cause a syntax error. Any test would notice them, inflating the score.
    return false;
  }
}

export function compile(source: string): string {
  const tsconfigRaw = { compilerOptions: { verbatimModuleSyntax: true } };
  return transformSync(source, { loader: 'ts', tsconfigRaw }).code;
}

/** Applies mutations that all belong to this source file. */
export function plant(source: string, mutations: readonly Mutation[]): string {
  const lines = source.split('\n');
  const edits = mutations.map(({ line, before, after }) => {
    const [found, replacement] = REPLACEMENTS.find((rule) => before.replace(...rule) === after)!;
    return { index: line - 1, column: before.search(found), found, replacement };
  });
  // Working from right to left keeps two mutations on one line from changing each other's match.
  for (const { index, found, replacement } of edits.sort((a, b) => b.column - a.column))
    lines[index] = lines[index]!.replace(found, replacement);
  return lines.join('\n');
}

/** Finds a saved mutant's line in the current source. Throws if that line has been edited. */
export function relocate(mutant: Mutant, source: string): Mutant {
  const current = mutationsOf(mutant.file, source).find(
    ({ before, after, twinsAbove }) =>
      before === mutant.before && after === mutant.after && twinsAbove === mutant.twinsAbove,
  );
  if (current) return { ...mutant, ...current };
  throw new Error(
    `The line of mutation ${mutant.number} has changed. Update the saved list, or leave that mutation out: ${describe(mutant)}`,
  );
}

export function describe({ file, line, before, after }: Mutation): string {
  // A generated line holds a whole file of SQL, so only show the text around the change.
  const changedAt = before.split('').findIndex((character, at) => character !== after[at]);
  const start = Math.max(changedAt - CONTEXT_CHARACTERS, 0);
  const end = changedAt + CONTEXT_CHARACTERS;
  const shorten = (text: string) =>
    `${start > 0 ? '…' : ''}${text.slice(start, end).trim()}${end < text.length ? '…' : ''}`;
  return `${file}:${line}\n    - ${shorten(before)}\n    + ${shorten(after)}`;
}
