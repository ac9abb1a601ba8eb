/**
 * Runs the examples in each command's help. Most run in this process, because spawning one for each
 * would be slow.
 */

import { execFile } from 'node:child_process';
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { Readable } from 'node:stream';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { waitUntilStored } from '#support/schedules.ts';
import { installed } from '#support/servers/daemon.ts';
import { type Etcd, startEtcd } from '#support/servers/etcd.ts';
import { startRedis } from '#support/servers/redis.ts';
import type { Command } from '../../packages/holdfast/src/cli/command.ts';
import { loadProgram } from '../../packages/holdfast/src/cli/program.ts';
import { connect, type LockClient } from '../../packages/holdfast/src/client/client.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 600_000, hookTimeout: 300_000 });

/** In these groups, each subcommand has its own examples. */
const GROUPS = ['lock', 'store', 'kv'];
/** These commands run until they're stopped, or need a setup that only their own tests have. */
const TESTED_ELSEWHERE = [
  'migrate',
  'console',
  'api',
  'guard',
  'witness',
  'kv watch',
  'jobs',
  'effects',
];
/** These commands start other processes, so their examples run in a shell. */
const IN_A_SHELL = ['run', 'lead'];

/** Setup commands that each command's examples depend on. */
const BEFORE: Readonly<Record<string, readonly string[]>> = {
  'lock renew': [
    'grant=$(holdfast lock take renewed)',
    'holdfast lock take deploy --owner build-81',
  ],
  'lock release': ['grant=$(holdfast lock take released)'],
  'lock who': ['holdfast lock take backup'],
  'lock break': ['holdfast lock take nightly'],
  'lock token': ['holdfast lock take nightly', 'grant=$(holdfast lock take printer)'],
  'kv get': ['holdfast kv put config/theme dark'],
  'kv del': ['holdfast kv put config/theme dark', 'holdfast kv put config/size 3'],
};

/** Examples that can't succeed here, because they use a made-up token or network address. */
const FICTIONAL = ['--token 33', '--address', '--database', 'mysql://'];
/** These need a database, so `cli/jobs.slow.test.ts` runs them. */
const DATABASE_SCHEDULES = ['cron history', 'cron run', 'cron pause', 'cron resume'];

/** These run until they are stopped. */
const ENDLESS = ["cron '", 'cron --file'];

let home = '';
let etcd: Etcd | undefined;
/** The backend for the examples. It's a directory if etcd isn't installed. */
let url = '';
let program: LockClient;
const cwd = process.cwd();
let cli: Command;
const usages = new Map<string, string>();

beforeAll(async () => {
  cli = await loadProgram();
  // The examples for `break` release a lock that the examples for `token` take, so they have to run
  // in the help's order.
  for (const command of cli.commands) {
    const name = command.name();
    if (!GROUPS.includes(name)) usages.set(name, helpOf(command));
    else for (const verb of command.commands) usages.set(`${name} ${verb.name()}`, helpOf(verb));
  }
  home = mkdtempSync(join(tmpdir(), 'holdfast-help-'));
  const holdfast = `exec '${process.execPath}' '${MAIN}' "$@"`;
  const scripts = { holdfast, 'job.sh': '', 'serve-gateway.sh': '', npm: '', make: '' };
  for (const [name, script] of Object.entries(scripts)) {
    writeFileSync(join(home, name), `#!/bin/sh\n${script}\n`);
    chmodSync(join(home, name), 0o755);
  }
  await (await connect(join(home, 'locks'))).close();
  etcd = installed('etcd') ? await startEtcd() : undefined;
  url = etcd ? `etcd://127.0.0.1:${etcd.port}` : join(home, 'shared');
  program = await connect(url, { log: () => {} });
  program.schedule('billing', '0 0 1 1 *', () => {});
  await waitUntilStored(program, 'billing');
  vi.stubEnv('HOLDFAST_URL', url);
  process.chdir(home);
});
afterAll(async () => {
  process.chdir(cwd);
  vi.unstubAllEnvs();
  await program?.close();
  await etcd?.stop();
  rmSync(home, { recursive: true, force: true });
});

function helpOf(command: Command['commands'][number]): string {
  return [command.helpInformation(), ...command.commands.map(helpOf)].join('\n');
}

/** Returns the lines that start with `holdfast`, without their descriptions. */
function examplesIn(usage: string): string[] {
  const lines = usage.matchAll(/^ {2}((?:\w+=\$\()?holdfast .*?)(?: {2,}.*)?$/gm);
  return [...lines].map(([, line = '']) => line).filter((line) => !/\[|…| [A-Z]{3,}/.test(line));
}

const variables = new Map<string, string>();

/** Splits a line into words, removing quotes and expanding variables. */
function wordsIn(line: string): string[] {
  const words = line.match(/'[^']*'|"[^"]*"|\S+/g) ?? [];
  return words.map((word) => {
    const text = word.replace(/^(['"])(.*)\1$/, '$2');
    return text.startsWith('$') ? (variables.get(text.slice(1)) ?? '') : text;
  });
}

/**
 * Runs an example and returns its exit code. Output redirections and anything after `&&` are
 * ignored.
 */
async function runHere(line: string): Promise<number> {
  const pattern = /^(?:(\w+)=\$\()?holdfast ?(.*?)\)?(?: (?:&&|>+) .*)?$/;
  const [, variable, text = ''] = pattern.exec(line)!;
  const [own = '', input] = text.split(' < ');
  const [name = 'help', ...words] = wordsIn(own);
  const stdin = Readable.from([`${input}\n`]) as unknown as typeof process.stdin;
  vi.spyOn(process, 'stdin', 'get').mockReturnValue(stdin);
  vi.spyOn(console, 'log').mockImplementation(() => {});
  const write = vi.spyOn(process.stdout, 'write').mockImplementation((_text, done: unknown) => {
    if (typeof done === 'function') done();
    return true;
  });
  try {
    return await cli.run([name, ...words]);
  } finally {
    if (variable) variables.set(variable, String(write.mock.calls[0]?.[0]).trimEnd());
    vi.restoreAllMocks();
  }
}

async function runInShell(line: string): Promise<number> {
  const env = { ...process.env, PATH: `${home}${delimiter}${process.env.PATH}` };
  await promisify(execFile)('sh', ['-c', line], { cwd: home, env });
  return 0;
}

test('the help of each command begins with an example', () => {
  const without = [...usages].filter(
    ([, usage]) => !examplesIn(usage.split('\n\n')[2] ?? '').length,
  );
  expect(without.map(([name]) => name)).toEqual([]);
});

test('each command that prints data can print JSON', () => {
  // These commands run until they're stopped, pass through another program's output, or print shell
  // code.
  const others = [
    'sql',
    'lock take',
    'run',
    'lead',
    'migrate',
    'console',
    'api',
    'guard',
    'completion',
  ];
  const without = [...usages].filter(([, usage]) => !usage.includes('--json'));
  expect(without.map(([name]) => name).sort()).toEqual(others.sort());
});

test('the examples in the help work', async () => {
  await using redis = installed('redis-server') ? await startRedis() : undefined;
  const failures: string[] = [];
  const run = async (name: string, line: string): Promise<void> => {
    const ran = IN_A_SHELL.includes(name) ? runInShell(line) : runHere(line);
    const result = await ran.catch((error: Error) => error.message);
    if (result !== 0) failures.push(`${line}: ${result}`);
  };
  for (const [name, usage] of usages) {
    if (TESTED_ELSEWHERE.includes(name)) continue;
    for (const line of BEFORE[name] ?? []) await run('', line);
    for (const example of examplesIn(usage)) {
      if ([...FICTIONAL, ...DATABASE_SCHEDULES, ...ENDLESS].some((part) => example.includes(part)))
        continue;
      const local = example
        .replace('./locks etcd://10.0.0.1:2379', './locks ./copied')
        .replace('redis://10.0.0.1', redis?.url ?? 'memory:');
      await run(name, local.replace('etcd://10.0.0.1:2379', url));
    }
    // Stop this program now, because its writes would interfere with the `copy` examples.
    if (name === 'cron') await program.close();
  }
  expect(failures).toEqual([]);
});
