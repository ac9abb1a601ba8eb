/**
 * Simulates schedules under faults, and runs the example in docs/guides/without-a-database.md. For a longer
 * simulation, use `npm run prove -- cron`.
 */

import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';
import { afterEach, expect, test, vi } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { makeOverdue, YEARLY } from '#support/schedules.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { simulate } from '../../../test/experiments/never-twice/cron/simulation.ts';
import { command } from '../src/cli/schedules/cron.ts';
import { connect } from '../src/client/client.ts';

// On a busy machine, this process may get very little CPU time.
vi.setConfig({ testTimeout: 300_000 });

test('under faults, runs resume and none commits twice', async () => {
  const results = [];
  for (const seed of [1, 4]) results.push(await simulate({ seed, runs: 25 }));
  expect(results.flatMap(({ violations }) => violations)).toEqual([]);
  expect(results.reduce((sum, { bills }) => sum + bills, 0)).toBeGreaterThan(40);
  expect(results.some(({ takenOver }) => takenOver > 0)).toBe(true);
});

test('control: without a guard, a run commits twice', async () => {
  // Try several seeds, because not every simulation has a fault between a run's commit and its
  // record.
  let violations: readonly string[] = [];
  for (let seed = 1; seed <= 20 && violations.length === 0; seed++) {
    ({ violations } = await simulate({ seed, runs: 25, isUnguarded: true }));
  }
  expect(violations[0]).toMatch(/was billed [2-9] times/);
});

const run = promisify(execFile);
let directory: string;
let programs: ChildProcess[] = [];
afterEach(() => {
  for (const program of programs) program.kill('SIGKILL');
  programs = [];
  if (directory) rmSync(directory, { recursive: true, force: true });
});

/** Runs `holdfast cron` and returns what it prints. */
async function cron(...args: string[]): Promise<string> {
  const url = join(directory, 'locks');
  return (await run(process.execPath, [MAIN, 'cron', ...args, '--url', url])).stdout;
}

async function seed(...schedule: [name: string, cron?: string, timeZone?: string]): Promise<void> {
  await using locks = await connect(join(directory, 'locks'));
  await makeOverdue(locks, ...schedule);
}

/** Retries the command until its output matches, because it fails while there's nothing to show. */
async function cronUntil(pattern: RegExp, ...args: string[]): Promise<void> {
  while (!pattern.test(await cron(...args).catch(() => ''))) await pause(100);
}

test('the schedule in docs/guides/without-a-database.md catches up on a missed run', async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-schedules-'));
  const [, example = ''] =
    /\/\/ billing\.ts\n(.*?)```/s.exec(readFileSync('docs/guides/without-a-database.md', 'utf8')) ??
    [];
  const text = example.replace("'./locks'", JSON.stringify(join(directory, 'locks')));
  await seed('billing', '0 2 1 * *', 'Europe/Berlin');
  const flags = [...SOURCE_FLAGS, '--input-type=module', '--eval', text];
  const program = spawn(process.execPath, flags, { stdio: ['ignore', 'pipe', 'inherit'] });
  programs.push(program);
  const printed = once(program.stdout!, 'data');
  const [line] = (await printed) as [Buffer];
  expect(String(line)).toMatch(/^billing for 20\d\d-/);

  await cronUntil(/completed/, 'ls');
  expect(await cron('ls')).toMatch(
    /^billing {2}waiting .* 0 2 1 \* \* \(Europe\/Berlin\) +backend +20\S+Z completed on \S+ after \d+ ms\n\nread from .*locks\n$/s,
  );
  expect(JSON.parse(await cron('ls', '--json'))).toMatchObject({
    lockSchedules: [{ name: 'billing', state: 'waiting', lastRun: { state: 'completed' } }],
  });
  for (const verb of ['run', 'history', 'pause'])
    await expect(cron(verb, 'billing')).rejects.toThrow(/only record their last run/);
  expect(await cron('rm', 'billing')).toMatch(/^Removed billing/);
  await expect(cron('rm', 'billing')).rejects.toThrow(/There's no schedule "billing"/);
  await expect(cron('ls', 'billing')).rejects.toThrow(/Too many arguments/);
});

/**
 * Starts `holdfast cron` with the given schedules in the test's directory. It runs until it's
 * stopped.
 */
async function startCron(...args: string[]): Promise<ChildProcess> {
  const program = spawn(process.execPath, [MAIN, 'cron', '--url', './locks', ...args], {
    cwd: directory,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  programs.push(program);
  expect(String(await once(program.stderr!, 'data'))).toMatch(
    /1 scheduled, next run at 20\d\d-01-01T00:00:00/,
  );
  return program;
}

/** Returns the lines that the commands have written to a file. */
const linesOf = (name: string): string[] => {
  const path = join(directory, name);
  return existsSync(path) ? readFileSync(path, 'utf8').trim().split('\n') : [];
};

test('`holdfast cron` lets another process take over a run that it had to stop', async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-schedules-'));
  const script = 'echo "$HOLDFAST_RUN_ID" >> runs; [ $(wc -l < runs) -ge 2 ] || sleep 600';
  const job = { cron: YEARLY, command: ['sh', '-c', script] };
  writeFileSync(join(directory, 'schedules.json'), JSON.stringify({ job }));
  await seed('job');
  const first = await startCron('--file', 'schedules.json');
  while (linesOf('runs').length < 1) await pause(100);
  await startCron('--file', 'schedules.json');
  first.kill('SIGTERM');
  expect(await once(first, 'exit')).toEqual([0, null]);
  await cronUntil(/completed .*\(attempt 2\)/, 'ls');
  const [id, again, ...more] = linesOf('runs');
  expect({ again, more }).toEqual({ again: id, more: [] });
});

test('`holdfast cron` does not repeat a command that succeeds during the shutdown', async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-schedules-'));
  const script = 'trap "exit 0" TERM; echo started >> runs; sleep 600 & wait';
  // The schedule's default name is the whole command line, minus the trailing slash.
  await seed(`${YEARLY} sh -c ${script} a`);
  const program = await startCron(YEARLY, '--', 'sh', '-c', script, 'a/');
  while (linesOf('runs').length < 1) await pause(100);
  program.kill('SIGTERM');
  await once(program, 'exit');
  expect(await cron('ls')).toMatch(/Z completed/);
});

test.each([
  [
    ['0 25 * * *', '--', 'true'],
    /"0 25 \* \* \*" is not a valid cron expression: Invalid value for hour/,
  ],
  [['0', '3', '*', '*', '*', '--', 'true'], /Put the expression in quotes/],
  [['0 3 * * *', '--', './job.sh --all'], /was not found\. Pass the program and its arguments sep/],
  [['--file', 'package.json'], /"name" needs "cron" \(a string\) and "command"/],
  [['--file', 'no-file', '--name', 'a'], /--name can't be combined with --file/],
  [['--file', 'no-file'], /no-file: ENOENT.*A valid file looks like/],
])('`holdfast cron %j` says what is wrong', async (args, message) => {
  const failed = command.run(args);
  await expect(failed).rejects.toMatchObject({
    code: 'invalid-argument',
    message: expect.stringMatching(message),
  });
});

test.each([
  [
    '{"a": {"cron": "0 3 * * *", "command": ["true"], "timeZone": "Mars"}}',
    'Unknown time zone "Mars"',
  ],
  ['{"a": {"cron": "0 3 * * *", "command": ["true"], "retries": 3}}', 'Unknown option "retries"'],
  ['{}', 'maps names to schedules'],
  ['{"a": {"schedule": "0 3 * * *", "command": ["true"]}}', '"a" needs "cron"'],
])('`holdfast cron` rejects a file with %s', async (text, message) => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-schedules-'));
  const file = join(directory, 'schedules.json');
  writeFileSync(file, text);
  await expect(command.run(['--file', file])).rejects.toThrow(message);
});
