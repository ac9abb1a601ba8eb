import type { Command as Commander } from 'commander';
import { displayName } from '../client/report/describe-queue.ts';
import { openToRead } from './client-options.ts';
import { Command } from './command.ts';
import { readLocks } from './locks/list-locks.ts';
import { print, printDocument } from './output.ts';

/** How long to wait for lock names. It's short because someone is waiting at the prompt. */
const MS_MAX = 2_000;
/** Arguments with these names complete to the locks that are currently held. */
const LOCK_ARGUMENTS = ['lock', 'election', 'prefix'];

/**
 * Each script passes the command line, up to the word at the cursor, to
 * `holdfast completion words`.
 */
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

export const command = new Command(
  'completion',
).description(`Generate shell completion scripts for bash, zsh, or fish

  holdfast completion bash >> ~/.bashrc
  holdfast completion zsh >> ~/.zshrc
  holdfast completion fish > ~/.config/fish/completions/holdfast.fish

Open a new shell afterward. It will complete commands, options, and the names of locks that are currently held.`);

for (const [shell, script] of Object.entries(SCRIPTS)) {
  command.verb(shell, `Print the completion script for ${shell}`).handle(async () => {
    printDocument(script);
    return 0;
  });
}

command
  .verb('words', 'Print completions for the last word', { hidden: true })
  .takesProgram('-- <words...>')
  .handle(async ({ program: words }) => {
    const last = words.at(-1) ?? '';
    const found = await candidates(command.parent!, words.slice(0, -1), last);
    for (const word of found.sort()) if (word.startsWith(last)) print(word);
    return 0;
  });

/**
 * Returns an empty list if the shell should complete file names. `before` holds the words between
 * the command and the word being completed.
 */
async function candidates(at: Commander, before: string[], last: string): Promise<string[]> {
  const verb = before[0] === 'help' ? at : at.commands.find((one) => one.name() === before[0]);
  if (verb) return await candidates(verb, before.slice(1), last);
  const takesValue = (word?: string): boolean =>
    at.options.some(({ long, required }) => required && long === word);
  if (before.includes('--') || takesValue(before.at(-1))) return [];
  const help = at.createHelp();
  if (last.startsWith('-')) return help.visibleOptions(at).flatMap(({ long }) => long ?? []);
  if (before.some((word, i) => !word.startsWith('-') && !takesValue(before[i - 1]))) return [];
  const first = at.registeredArguments[0]?.name() ?? '';
  if (LOCK_ARGUMENTS.includes(first)) return await liveLocks(urlIn(before), last);
  return help.visibleCommands(at).map((one) => one.name());
}

/**
 * Lists the locks that are currently held. If the backend is slow to respond, nothing is completed.
 */
async function liveLocks(url: string | undefined, prefix: string): Promise<string[]> {
  const signal = AbortSignal.timeout(MS_MAX);
  const values = { url, waitTimeout: `${MS_MAX}ms` };
  await using locks = await openToRead(values, { backend: { signal }, log: () => {} });
  const queues = await readLocks(locks, prefix);
  return queues.map(({ name }) => displayName(name));
}

function urlIn(words: readonly string[]): string | undefined {
  const at = words.indexOf('--url');
  return at < 0 ? undefined : words[at + 1];
}
