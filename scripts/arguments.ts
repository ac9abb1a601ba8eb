/** Parses a command line such as `NAME --long --guard redis` into positional words and options. */
import { parseArgs } from 'node:util';

export interface Arguments {
  readonly words: readonly string[];
  readonly options: Readonly<Record<string, string | true>>;
}

/** Boolean flags, which never consume the next word. */
const FLAGS = new Set(['long', 'quick', 'json', 'list', 'all', 'save']);

export function parseArguments(args: readonly string[]): Arguments {
  // Each experiment defines its own options, so assume that an option takes a value if a bare word
  // follows it.
  const takesValue = (arg: string, at: number): boolean =>
    arg.startsWith('--') && !FLAGS.has(arg.slice(2)) && !(args[at + 1] ?? '--').startsWith('--');
  const options = Object.fromEntries(
    args.filter(takesValue).map((arg) => [arg.slice(2), { type: 'string' } as const]),
  );
  const { positionals, values } = parseArgs({ args: [...args], options, strict: false });
  return { words: positionals, options: values as Arguments['options'] };
}
