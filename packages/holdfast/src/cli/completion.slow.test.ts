/** Tests tab completion in real shells. */
import { execFile } from 'node:child_process';
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { installed } from '#support/servers/daemon.ts';
import { connect, type LockClient } from '../client/client.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 300_000 });

/** Completion gives up after two seconds, which a busy machine may exceed, so the tests retry. */
const PRESS_AGAIN = { timeout: 120_000 };

let home = '';
let owner: LockClient;

beforeAll(async () => {
  home = mkdtempSync(join(tmpdir(), 'holdfast-completion-'));
  owner = await connect(join(home, 'locks'));
  for (const name of ['orders/1', 'orders/two words', 'deploy']) await owner.acquire(name);
  writeFileSync(join(home, 'holdfast'), `#!/bin/sh\nexec '${process.execPath}' '${MAIN}' "$@"\n`);
  chmodSync(join(home, 'holdfast'), 0o755);
});
afterAll(async () => {
  await owner.close();
  rmSync(home, { recursive: true, force: true });
});

async function run(program: string, script: string): Promise<string[]> {
  const env = {
    ...process.env,
    HOME: home,
    HOLDFAST_URL: join(home, 'locks'),
    PATH: `${home}${delimiter}${process.env.PATH}`,
  };
  const { stdout } = await promisify(execFile)(program, ['-c', script], { cwd: home, env });
  return stdout.trimEnd().split('\n');
}

/** For each shell, a script that prints the completions for the last word. */
const SHELLS: Readonly<Record<string, (words: readonly string[]) => string>> = {
  bash: (words) => `eval "$(holdfast completion bash)"
    COMP_WORDS=(${words.join(' ')}) COMP_CWORD=${words.length - 1}
    _holdfast; printf '%s\\n' "\${COMPREPLY[@]}"`,
  zsh: (words) => `compdef() { }; compadd() { print -l -- $found }; _files() { }
    eval "$(holdfast completion zsh)"
    words=(${words.join(' ')}) CURRENT=${words.length}; _holdfast`,
  fish: (words) => `holdfast completion fish | source; complete -C '${words.join(' ')}'`,
};

test.each(Object.entries(SHELLS).filter(([shell]) => installed(shell)))(
  '%s completes commands and the names of live locks',
  async (shell, offer) => {
    expect(await run(shell, offer(['holdfast', 'lock', 'rel']))).toEqual(['release']);
    await expect
      .poll(() => run(shell, offer(['holdfast', 'lock', 'who', 'ord'])), PRESS_AGAIN)
      .toEqual(['orders/1', 'orders/two words']);
  },
);

test.each([
  ['run --ttl 5m de', ['deploy']],
  ['run --ttl de', ['']],
  ['run deploy -- de', ['']],
  ['run --pe', ['--permits']],
  ['cron his', ['history']],
  ['help lock bre', ['break']],
  ['witness run s', ['']],
])('completing "%s" offers %j', async (line, offered) => {
  const offer = (): Promise<string[]> => run('sh', `holdfast completion words -- ${line}`);
  await expect.poll(offer, PRESS_AGAIN).toEqual(offered);
});
