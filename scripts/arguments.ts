/**
 * Parses command lines such as `NAME --long --guard redis` into words and options. The value of an
 * option is the next word.
 */
export interface Arguments {
  readonly words: readonly string[];
  readonly options: Readonly<Record<string, string | true>>;
}

/** Options that never take a value, so the following word is not theirs. */
const FLAGS = new Set(['long', 'quick', 'json', 'list', 'all', 'save']);

export function parseArguments(args: readonly string[]): Arguments {
  const words: string[] = [];
  const options: Record<string, string | true> = {};
  for (let i = 0; i < args.length; i++) {
    const word = args[i]!;
    if (!word.startsWith('--')) {
      words.push(word);
      continue;
    }
    const [, name = '', given] = /^--([^=]*)(?:=(.*))?$/s.exec(word)!;
    const next = args[i + 1];
    if (given !== undefined) options[name] = given;
    else if (!FLAGS.has(name) && next !== undefined && !next.startsWith('--')) {
      options[name] = next;
      i++;
    } else options[name] = true;
  }
  return { words, options };
}
