/** `holdfast completion`: lets a shell complete commands, their options, and the names of live locks. */
import { invalidArgument } from '../model/errors.ts';
import { openToRead } from './client-options.ts';
import type { Command, Commands } from './command.ts';
import { readLocks } from './locks/list-locks.ts';

/** The limit is short, because a person waits for the completion. */
const MS_MAX = 2_000;
/** The commands whose first argument is the name of a lock. */
const LOCK_COMMANDS = ['run', 'lead', 'take', 'cooldown', 'ls', 'who', 'break', 'token'];

/** Each calls `holdfast completion words` with the words of the line, up to the one at the cursor. */
const SCRIPTS: Readonly<Record<string, string>> = {
  bash: `_holdfast() {
  local IFS=$'\\n' line=("\${COMP_WORDS[@]:1:COMP_CWORD}")
  COMPREPLY=($(holdfast completion words -- "\${line[@]}" 2>/dev/null))
}
complete -o default -o bashdefault -F _holdfast holdfast`,
  zsh: `(( $+functions[compdef] )) || { autoload -Uz compinit && compinit; }
_holdfast() {
  local -a found
  found=(\${(f)"$(holdfast completion words -- "\${(@)words[2,CURRENT]}" 2>/dev/null)"})
  if (( \${#found} )); then compadd -a found; else _files; fi
}
compdef _holdfast holdfast`,
  fish: `function __holdfast_words
    set -l line (commandline -opc) (commandline -ct)
    holdfast completion words -- $line[2..-1] 2>/dev/null
end
complete -c holdfast -a '(__holdfast_words)'`,
};

export const command: Command = {
  about: 'complete commands and live locks in bash, zsh or fish',
  usage: `holdfast completion: complete commands, options and the names of live locks with the Tab key

  holdfast completion bash >> ~/.bashrc
  holdfast completion zsh >> ~/.zshrc
  holdfast completion fish > ~/.config/fish/completions/holdfast.fish

Then open a new shell.`,
  async run([shell = '', ...args], commands = {}) {
    if (shell === 'words') {
      const words = args.slice(args.indexOf('--') + 1);
      for (const found of await complete(words, commands)) console.log(found);
      return 0;
    }
    const script = Object.hasOwn(SCRIPTS, shell) ? SCRIPTS[shell] : undefined;
    if (script && args.length === 0) {
      console.log(script);
      return 0;
    }
    const text = `name the shell: ${Object.keys(SCRIPTS).join(', ')}`;
    throw invalidArgument(text);
  },
};

/** Returns the completions of the last word, or none if the shell should complete file names. */
async function complete(words: readonly string[], commands: Commands): Promise<string[]> {
  const last = words.at(-1) ?? '';
  const candidates = await candidatesFor(words, commands);
  return candidates.filter((candidate) => candidate.startsWith(last)).sort();
}

async function candidatesFor(
  [name = '', ...words]: readonly string[],
  commands: Commands,
): Promise<readonly string[]> {
  if (words.length === 0 || (name === 'help' && words.length === 1)) return await listed(commands);
  const last = words.length - 1;
  if (!Object.hasOwn(commands, name) || words.slice(0, last).includes('--')) return [];
  const { usage } = (await commands[name]!()).command;
  const takesValue = (option = ''): boolean => new RegExp(`${option} [A-Z]`).test(usage);
  const isValue = (i: number): boolean =>
    /^--\w/.test(words[i - 1] ?? '') && takesValue(words[i - 1]);
  if (words[last]!.startsWith('-')) return [...new Set(usage.match(/--[a-z-]+/g))];
  if (words.findIndex((word, i) => !word.startsWith('-') && !isValue(i)) !== last) return [];
  if (LOCK_COMMANDS.includes(name)) return await liveLocks(urlIn(words), words[last]!);
  const verbs = usage.matchAll(new RegExp(`holdfast ${name} \\[?([a-z][a-z-]*)(?=[\\] \\n])`, 'g'));
  return [...new Set([...verbs].map(([, verb = '']) => verb))];
}

async function listed(commands: Commands): Promise<string[]> {
  const found: string[] = [];
  for (const [name, load] of Object.entries(commands)) {
    if ((await load()).command.about) found.push(name);
  }
  return found;
}

/** Returns no names if the authority does not answer soon. */
async function liveLocks(url: string | undefined, prefix: string): Promise<string[]> {
  const signal = AbortSignal.timeout(MS_MAX);
  const values = { url, wait: `${MS_MAX}ms` };
  await using hf = await openToRead(values, { engine: { signal }, log: () => {} });
  const lines = await readLocks(hf.engine, prefix);
  return lines.map((line) => line.name);
}

function urlIn(words: readonly string[]): string | undefined {
  const at = words.indexOf('--url');
  return at < 0 ? undefined : words[at + 1];
}
