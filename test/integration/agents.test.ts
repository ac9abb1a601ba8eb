/** Runs the three agents of docs/agents.md, and checks its configuration. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 300_000 });

const page = readFileSync('docs/agents.md', 'utf8');
const blocks = (language: string): string[] =>
  [...page.matchAll(new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\``, 'gms'))].map(
    ([, text]) => text!,
  );
const [agent = '', start = ''] = blocks('sh');
const EDIT = 'sleep 1 # the edit takes a moment';
const RETRY = 'sleep 1 # goes on with other work';
const HOOK = [process.execPath, ...SOURCE_FLAGS, resolve('examples/agent-hook/agent-hook.mjs')]
  .map((word) => `'${word}'`)
  .join(' ');

let directory = '';
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-three-agents-'));
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

/** Returns the names that are in the file at the end. `edit` replaces the time that an edit takes. */
function runAgents(hook: string, edit: string): string[] {
  // After a failure of the test, the agents end with its directory.
  const script = agent.replace(EDIT, edit).replace(RETRY, 'sleep 1; [ -e hook ] || exit');
  expect(script).not.toMatch(/ # /);
  writeFileSync(join(directory, 'hook'), `#!/bin/sh\n${hook}\n`, { mode: 0o755 });
  writeFileSync(join(directory, 'agent.sh'), script, { mode: 0o755 });
  const env = { ...process.env, HOOK: './hook', HOLDFAST_URL: join(directory, 'locks') };
  spawnSync('sh', ['-c', start], { cwd: directory, env, timeout: 200_000 });
  return readFileSync(join(directory, 'names.txt'), 'utf8').trim().split('\n').sort();
}

test('three agents edit one file, and no edit is lost', () => {
  expect(runAgents(HOOK, 'sleep 0.1')).toEqual(['ada', 'ben', 'eva']);
});

test('control: without the lock, edits are lost', () => {
  const untilAllHaveRead =
    'touch read-$1; until [ -e read-ada -a -e read-ben -a -e read-eva ]; do sleep 0.05; done';
  expect(runAgents('cat > /dev/null', untilAllHaveRead)).toHaveLength(1);
});

test('the configuration calls the hook before each edit, and at the end', () => {
  const { hooks } = JSON.parse(blocks('json')[0]!) as {
    hooks: Record<string, { hooks: { command: string }[] }[]>;
  };
  expect(Object.keys(hooks)).toEqual(['PreToolUse', 'SubagentStop', 'SessionEnd']);
  const commands = Object.values(hooks).flatMap((groups) => groups.flatMap((group) => group.hooks));
  expect(new Set(commands.map(({ command }) => command))).toEqual(
    new Set(['node /srv/shop/agent-hook.mjs']),
  );
});
