/**
 * Parses command lines such as `NAME --long --guard redis` into words and options. The value of an
 * option is the next word.
 */
import { parseArgs } from 'node:util';

export interface Arguments {
  readonly words: readonly string[];
  readonly options: Readonly<Record<string, string | true>>;
}

/** Options that never take a value, so the following word is not theirs. */
const FLAGS = new Set(['long', 'quick', 'json', 'list', 'all', 'save']);

export function parseArguments(args: readonly string[]): Arguments {
  // Each experiment has options of its own. So an option takes a value if a bare word follows it.
  const takesValue = (arg: string, at: number): boolean =>
    arg.startsWith('--') && !FLAGS.has(arg.slice(2)) && !(args[at + 1] ?? '--').startsWith('--');
  const options = Object.fromEntries(
    args.filter(takesValue).map((arg) => [arg.slice(2), { type: 'string' } as const]),
  );
  const { positionals, values } = parseArgs({ args: [...args], options, strict: false });
  return { words: positionals, options: values as Arguments['options'] };
}
