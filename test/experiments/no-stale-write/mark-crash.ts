/**
 * Crashes every guard at each step between advancing the high-water mark and writing the data.
 * Afterward, the mark must not be behind the data, and any token older than the data must be
 * rejected.
 *
 * The control uses the obvious but wrong order, and advances the mark after the write.
 */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { HoldfastError } from '../../../packages/holdfast/src/model/errors.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { install } from '../../../scripts/packages.mjs';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { LOCAL, type LocalGuard, naive } from './guards/crash-local.ts';
import { type Aftermath, REMOTE } from './guards/crash-remote.ts';
import { GUARDS, type GuardName } from './guards/resource-clients.ts';

const PACKAGES: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  postgres: { initdb: 'postgresql' },
  redis: { 'redis-server': 'redis-server' },
};

export const experiment: Experiment = {
  about: 'a crash at any step never leaves the high-water mark behind the data (--guard NAME)',
  async run(context: Context): Promise<Report> {
    const guards = GUARDS.filter((name) => (context.options.guard ?? name) === name);
    if (guards.length === 0) throw new Error(`--guard is one of ${GUARDS.join(', ')}`);
    const lacking = guards.flatMap((guard) => install({ ...PACKAGES[guard] }));
    if (lacking.length > 0) throw new Error(`not installed: ${lacking.join(', ')}`);
    const guarded: Aftermath[][] = [];
    const controls: Aftermath[][] = [];
    for (const guard of guards) {
      guarded.push(logged(context, guard, await crashes(context, guard, true)));
      controls.push(
        logged(
          context,
          'control, the mark raised after the effect',
          await crashes(context, guard, false),
        ),
      );
    }
    const broke = controls
      .map(verdict)
      .every((one) => one['mark behind the data'] > 0 && one['stale token passed'] > 0);
    const held = guarded
      .map(verdict)
      .every(
        (one) =>
          one['mark behind the data'] === 0 &&
          one['stale token passed'] === 0 &&
          one['effects seen after a crash'] > 0,
      );
    return {
      ok: held && broke,
      results: { guards: guards.join(', '), ...verdict(guarded.flat()) },
      control: { broke, ...verdict(controls.flat()) },
    };
  },
};

type Verdict = Record<
  'crashes' | 'effects seen after a crash' | 'mark behind the data' | 'stale token passed',
  number
>;

function logged(context: Context, title: string, aftermath: readonly Aftermath[]): Aftermath[] {
  context.log(`${title}:`);
  for (const { step, data, mark, stalePassed } of aftermath) {
    context.log(
      `  ${step.padEnd(25)} data ${data}, mark ${mark}, older token ${stalePassed ? 'PASSED' : 'refused'}`,
    );
  }
  return [...aftermath];
}

function verdict(aftermath: readonly Aftermath[]): Verdict {
  const count = (which: (each: Aftermath) => boolean): number => aftermath.filter(which).length;
  return {
    crashes: aftermath.length,
    'effects seen after a crash': count(({ data }) => data > 0),
    'mark behind the data': count(({ data, mark }) => mark < data),
    'stale token passed': count(({ stalePassed }) => stalePassed),
  };
}

async function crashes(
  { scratch, long }: Context,
  guard: GuardName,
  guarded: boolean,
): Promise<readonly Aftermath[]> {
  const remote = REMOTE[guard];
  if (remote) return await remote(guarded, long ? 60 : 8);
  const name = guarded ? guard : 'naive';
  const local = guarded ? LOCAL[guard]! : naive;
  const aftermath: Aftermath[] = [];
  for (const step of local.steps) {
    const directory = join(scratch, `${guard}-${name}-${step}`);
    mkdirSync(directory);
    aftermath.push(await crashAt(name, local, directory, step));
  }
  return aftermath;
}

async function crashAt(
  name: string,
  local: LocalGuard,
  directory: string,
  step: string,
): Promise<Aftermath> {
  await local.write(directory, 33, () => {});
  const flags = SOURCE_FLAGS;
  const program = join(import.meta.dirname, 'guards/crash-local.ts');
  const child = spawn(process.execPath, [...flags, program, name, directory, '34', step], {
    stdio: ['ignore', 'inherit', 'inherit'],
  });
  const [code, signal] = await once(child, 'exit');
  if (signal !== 'SIGKILL') throw new Error(`${name} did not reach "${step}" (exit ${code})`);
  // Read the high-water mark before the data, because doing so also completes an interrupted write.
  const mark = await local.mark(directory);
  const data = Number(readFileSync(join(directory, 'data'), 'utf8'));
  const stalePassed = await local
    .write(directory, data - 1, () => {})
    .then(
      () => true,
      (error) => {
        if (HoldfastError.is(error, 'stale-token')) return false;
        throw error;
      },
    );
  return { step, data, mark, stalePassed };
}
