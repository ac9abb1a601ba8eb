/** Simulates schedules under faults, and runs the example of docs/guides/schedules.md. `npm run prove -- cron` simulates more. */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';
import { afterEach, expect, test, vi } from 'vitest';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { simulate } from '../../../test/experiments/never-twice/cron/simulation.ts';
import { MAIN } from '../../../test/support/servers/holdfast.ts';
import { command } from '../src/cli/schedules/cron.ts';

// A busy machine may give this process little time.
vi.setConfig({ testTimeout: 300_000 });

test('under faults, every tick is reported and none has two effects', async () => {
  const results = [];
  for (const seed of [1, 4]) results.push(await simulate({ seed, ticks: 25 }));
  expect(results.flatMap(({ violations }) => violations)).toEqual([]);
  expect(results.reduce((sum, { bills }) => sum + bills, 0)).toBeGreaterThan(40);
  expect(results.some(({ takenOver }) => takenOver > 0)).toBe(true);
});

test('control: without a record beside the effect, a tick has several effects', async () => {
  // Not every run has a fault between an effect and the record of its tick.
  let violations: readonly string[] = [];
  for (let seed = 1; seed <= 20 && violations.length === 0; seed++) {
    ({ violations } = await simulate({ seed, ticks: 25, isUnrecorded: true }));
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

/** Repeats the command until its output matches. It fails while there is nothing to show. */
async function cronUntil(pattern: RegExp, ...args: string[]): Promise<void> {
  while (!pattern.test(await cron(...args).catch(() => ''))) await pause(100);
}

test('the example of docs/guides/schedules.md runs a tick, and `holdfast cron` shows and controls it', async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-schedules-'));
  const [, example = ''] =
    /```ts\n(.*?)```/s.exec(readFileSync('docs/guides/schedules.md', 'utf8')) ?? [];
  const text = example.replace("'./locks'", JSON.stringify(join(directory, 'locks')));
  const flags = [...SOURCE_FLAGS, '--input-type=module', '--eval', text];
  const program = spawn(process.execPath, flags, { stdio: ['ignore', 'pipe', 'inherit'] });
  programs.push(program);
  const printed = once(program.stdout!, 'data');
  await cronUntil(/^billing {2}waiting/, 'ls');
  await cron('run', 'billing', '--extra');
  const [line] = (await printed) as [Buffer];
  expect(String(line)).toMatch(/^bills of 20\d\d-/);

  await cronUntil(/Z {2}done/, 'history', 'billing');
  expect(await cron('ls')).toMatch(
    /^billing {2}waiting .* 0 2 1 \* \* \(Europe\/Berlin\) +engine +latest: 1 done\n\nprocesses .*:\d+\nread from .*locks\n$/s,
  );
  await cron('pause', 'billing');
  expect(JSON.parse(await cron('ls', '--json'))).toMatchObject({
    schedules: [{ name: 'billing', state: 'paused' }],
  });
  await cron('resume', 'billing');
  expect(await cron('run', 'billing', '--extra')).toMatch(/^20\d\d-.*Z {2}done/);
  expect(await cron('rm', 'billing')).toMatch(/^billing is removed/);
  await expect(cron('run', 'other', '--extra')).rejects.toThrow(/there is no schedule "other"/);
  await expect(cron('history', 'other')).rejects.toThrow(/there is no schedule "other"/);
  await expect(cron('ls', 'billing')).rejects.toThrow(/too many arguments/);
});

/** Starts `holdfast cron` with schedules. It works in the directory, and runs until it is stopped. */
async function startCron(...args: string[]): Promise<ChildProcess> {
  const program = spawn(process.execPath, [MAIN, 'cron', '--url', './locks', ...args], {
    cwd: directory,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  programs.push(program);
  expect(String(await once(program.stderr!, 'data'))).toMatch(
    /1 scheduled, next at 20\d\d-01-01T00:00:00/,
  );
  return program;
}

/** The lines that the commands have written. */
const linesOf = (name: string): string[] => {
  const path = join(directory, name);
  return existsSync(path) ? readFileSync(path, 'utf8').trim().split('\n') : [];
};

test('`holdfast cron` says at its start that a tick of the former expression runs', async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-cron-'));
  const said = async (expression: string, pattern: RegExp): Promise<void> => {
    const args = [
      MAIN,
      'cron',
      '--url',
      './changed',
      expression,
      '--name',
      'bill',
      '--',
      'echo',
      'ran',
    ];
    const program = spawn(process.execPath, args, { cwd: directory });
    programs.push(program);
    let output = '';
    for (const stream of [program.stdout, program.stderr])
      stream.on('data', (part) => (output += part));
    await expect.poll(() => output, { timeout: 30_000 }).toMatch(pattern);
    program.kill();
    await once(program, 'exit');
  };
  await said('* * * * * *', /^ran$/m);
  await new Promise((resolve) => setTimeout(resolve, 1_100));
  await said('0 0 1 1 *', /bill\/20\S+ runs now, because it was due before/);
});

test('`holdfast cron` leaves the tick of a command that it had to end to another process', async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-schedules-'));
  const script = 'echo "$HOLDFAST_TICK" >> ticks; [ $(wc -l < ticks) -ge 2 ] || sleep 600';
  const file = join(directory, 'schedules.json');
  const job = { cron: '0 0 1 1 *', command: ['sh', '-c', script] };
  writeFileSync(file, JSON.stringify({ job }));
  const first = await startCron('--file', 'schedules.json');
  await cronUntil(/^job/, 'ls');
  const running = cron('run', 'job', '--extra');
  while (linesOf('ticks').length < 1) await pause(100);
  await startCron('--file', 'schedules.json');
  await cronUntil(/:\d+, .*:\d+$/m, 'ls');
  first.kill('SIGTERM');
  expect(await once(first, 'exit')).toEqual([0, null]);
  expect(await running).toMatch(/Z {2}done .*2 attempts; taken over/);
  const [tick, again, ...more] = linesOf('ticks');
  expect({ again, more }).toEqual({ again: tick, more: [] });
});

test('a second `holdfast cron` announces no tick while the first one runs for long', async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-schedules-'));
  const line = ['* * * * * *', '--name', 'j', '--', 'sleep', '600'];
  const start = () =>
    spawn(process.execPath, [MAIN, 'cron', '--url', './locks', ...line], { cwd: directory });
  programs.push(start());
  await expect.poll(() => cron('ls').catch(String), { timeout: 30_000 }).toMatch(/^j +running/);
  await pause(1_100);
  const second = start();
  programs.push(second);
  let said = '';
  second.stderr.on('data', (part) => (said += part));
  await cronUntil(/:\d+, .*:\d+$/m, 'ls');
  expect(said).toMatch(/^holdfast: 1 scheduled[^\n]*\n$/);
});

test('`holdfast cron` does not repeat a command that succeeds during the shutdown', async () => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-schedules-'));
  const script = 'trap "exit 0" TERM; echo started >> ticks; sleep 600 & wait';
  // The name is the whole line, without its last slash.
  const program = await startCron('0 0 1 1 *', '--', 'sh', '-c', script, 'a/');
  await cronUntil(/ a {2}waiting/, 'ls');
  const running = cron('run', `0 0 1 1 * sh -c ${script} a`, '--extra');
  while (linesOf('ticks').length < 1) await pause(100);
  program.kill('SIGTERM');
  expect(await running).toMatch(/Z {2}done/);
});

test.each([
  [
    ['0 25 * * *', '--', 'true'],
    /"0 25 \* \* \*" is not a cron expression: Invalid value for hour/,
  ],
  [['0', '3', '*', '*', '*', '--', 'true'], /write the expression in quotes/],
  [['0 3 * * *', '--', './job.sh --all'], /was not found: write the program and its arguments sep/],
  [['--file', 'package.json'], /"name" needs "cron" \(a string\) and "command"/],
  [['--file', 'no-file', '--name', 'a'], /--name does not apply to --file/],
  [['--file', 'no-file'], /no-file: ENOENT.*Expected, for example/],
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
    'there is no time zone "Mars"',
  ],
  [
    '{"a": {"cron": "0 3 * * *", "command": ["true"], "overlap": "maybe"}}',
    'overlap: expected one of',
  ],
  ['{}', 'maps names to schedules'],
  ['{"a": {"schedule": "0 3 * * *", "command": ["true"]}}', '"a" needs "cron"'],
])('`holdfast cron` refuses a file with %s', async (text, message) => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-schedules-'));
  const file = join(directory, 'schedules.json');
  writeFileSync(file, text);
  await expect(command.run(['--file', file])).rejects.toThrow(message);
});
