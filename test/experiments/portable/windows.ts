/**
 * Runs the package tarballs on Node.js for Windows under Wine, which doesn't create symbolic links.
 * The servers run on Linux, and `taskkill /t` and `cp` are emulated (see `windows/`).
 *
 * Select checks and controls with `--only tutorial,npm`.
 */
import { cpSync, readFileSync, symlinkSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { replaceOnce } from '#support/replace-once.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import type { Experiment } from '../../../scripts/experiment.ts';
import { installPacked } from '../../../scripts/packed.mjs';
import { CONTROLS } from '../as-documented/tutorials.ts';
import { followUnderWine } from './windows/tutorial.ts';
import { PROGRAMS, startWine, WINE, type Wine } from './windows/wine.ts';

const ROUNDS = 100;
const KILL_ROUND = 10;
const COMMITS = 2 * ROUNDS + KILL_ROUND;

/**
 * Each check resolves to undefined if it passes, or to a description of the problem. A control
 * passes if it shows the expected damage.
 */
type Checks = Record<string, () => Promise<string | undefined>>;

export const experiment: Experiment = {
  about: 'files, clients, and commands work on Node.js for Windows, running under Wine',
  needs: {
    wine: 'wine',
    [WINE]: 'wine64',
    initdb: 'postgresql',
    'redis-server': 'redis-server',
  },
  async run(context) {
    const wine = startWine(context);
    const project = join(wine.drive, 'my project');
    await installPacked(project, ['@holdfast/etcd', 'pg', 'ioredis']);
    cpSync(PROGRAMS, project, { recursive: true });
    // Under Wine, Node.js can't tell that a package is a symlink, so it looks for the package's
    // dependencies in the project's parent folders.
    symlinkSync(resolve('node_modules'), join(wine.drive, 'node_modules'));
    const { only } = context.options;
    const runAll = async (checks: Checks): Promise<Record<string, boolean>> => {
      const verdicts: Record<string, boolean> = {};
      for (const [name, check] of Object.entries(checks)) {
        if (only && !String(only).split(',').includes(name)) continue;
        const problem = await check();
        context.log(`${name}: ${problem === undefined ? 'as expected' : `FAILED\n${problem}`}`);
        verdicts[name] = problem === undefined;
      }
      return verdicts;
    };
    const results = await runAll(listChecks(wine, project));
    const control = await runAll(listControls(wine, project));
    const broke = Object.keys(control).length > 0 && Object.values(control).every(Boolean);
    const ok = broke && Object.values(results).every(Boolean);
    return { ok, results, control: { broke, ...control } };
  },
};

function listChecks(wine: Wine, project: string): Checks {
  const cases = (program: string, ...names: string[]): Checks =>
    Object.fromEntries(names.map((name) => [name, () => wine.node(project, program, name)]));
  return {
    tutorial: () => followUnderWine(wine, readTutorial()),
    'killed-writer': () => killWriter(wine, project, 'guarded'),
    ...cases(
      'files.mjs',
      'open-reader',
      'deleted-while-open',
      'names',
      'shared-marks',
      'interrupted-replacement',
      'many-owners',
    ),
    ...cases('commands.mjs', 'npm', 'arguments', 'killed-runner', 'lost-lock', 'unsupported'),
    async postgres() {
      await using postgres = await startPostgres();
      return await wine.node(project, 'clients.mjs', postgres.url, postgres.url);
    },
    async redis() {
      await using postgres = await startPostgres();
      await using redis = await startRedis();
      return await wine.node(project, 'clients.mjs', redis.url, postgres.url);
    },
  };
}

function listControls(wine: Wine, project: string): Checks {
  return {
    async 'unguarded-tutorial'() {
      const { from, to, harm } = CONTROLS['start/one-machine'];
      const output =
        (await followUnderWine(wine, replaceOnce(readTutorial(), from, to))) ?? 'no harm';
      return harm.test(output) ? undefined : output;
    },
    'unguarded-writer': () => killWriter(wine, project, 'plain'),
    'quotes-alone': () => wine.node(project, 'commands.mjs', 'quotes-alone'),
    'kill-alone': () => wine.node(project, 'commands.mjs', 'kill-alone'),
  };
}

function readTutorial(): string {
  return readFileSync('docs/start/one-machine.md', 'utf8');
}

/**
 * Kills one of three processes between writing two files. Without the guard, its commit stays half
 * done.
 */
async function killWriter(
  wine: Wine,
  project: string,
  mode: 'guarded' | 'plain',
): Promise<string | undefined> {
  const count = (...numbers: number[]) =>
    wine.node(project, 'count.mjs', mode, ...numbers.map(String));
  const [, ...survivors] = await Promise.all([
    count(ROUNDS, KILL_ROUND),
    count(ROUNDS),
    count(ROUNDS),
  ]);
  // Open the folder once more to trigger recovery, in case the killed process was the last to use
  // it.
  const failure = survivors.find(Boolean) ?? (await count(0));
  if (failure) return failure;
  const read = (name: string): string => readFileSync(join(project, mode, name), 'utf8');
  const found = `${read('first')} ${read('second')} ${read('log').trim().split('\n').length}`;
  const whole = mode === 'guarded' ? COMMITS : COMMITS - 1;
  return found === `${COMMITS} ${whole} ${whole}` ? undefined : `the counts are ${found}`;
}
