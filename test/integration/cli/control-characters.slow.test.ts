/**
 * Checks that untrusted names and values can't control the terminal or forge lines in the CLI's
 * output.
 */

import { execFile } from 'node:child_process';
import { expect, onTestFinished, test } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { openTestStore } from '#support/commands.ts';
import { runOnce } from '#support/schedules.ts';

/**
 * A hostile name with C0 and C1 controls, DEL, line and paragraph separators, and bidirectional
 * overrides and isolates.
 */
const NAME = 'a\x1b[2J\r\x07\x7f\x9b\u2028\u2029\u202e\u2066\nforged';
const CONTROLS = /[^\P{Cc}\n\t]|[\p{Bidi_Control}\p{Zl}\p{Zp}]|^forged/mu;

async function start() {
  const store = await openTestStore();
  const locks = await store.connectAs(NAME);
  await locks.acquire(NAME);
  await locks.cell(NAME).update(() => NAME);
  await runOnce(locks, `${NAME}-schedule`, () => Promise.reject(new Error(NAME)));
  const env = { ...process.env, HOLDFAST_URL: store.url };
  return (...args: string[]) =>
    new Promise<string>((resolve) => {
      const child = execFile(process.execPath, [MAIN, ...args], { env }, (_, out, said) =>
        resolve(out + said),
      );
      onTestFinished(() => void child.kill('SIGKILL'));
    });
}

test.each([
  ['a table', ['ls']],
  ['JSON', ['ls', '--json']],
  ['a notice', ['lock', 'who', `${NAME}-free`]],
  ['the holder of a taken lock', ['lock', 'take', NAME, '--try']],
  ['a grant', ['lock', 'take', `${NAME}-free`]],
  ['the log of a wait, and its error', ['run', NAME, '--wait-timeout', '2500ms', '--', 'true']],
  ['a forced release', ['lock', 'break', NAME, '--reason', 'test', '--json']],
  ['keys and values', ['kv', 'get', 'a', '--prefix']],
  ['the error of a scheduled run', ['cron', 'ls']],
  ['the result of an action', ['cron', 'rm', `${NAME}-schedule`]],
  ['an unknown command', [NAME]],
])('control characters are escaped in %s', async (_, args) => {
  const output = await (await start())(...args);
  expect(output).toContain('forged');
  expect(output).not.toMatch(CONTROLS);
});

test('programs still get the exact name from JSON, and the exact value through a pipe', async () => {
  const run = await start();
  expect(JSON.parse(await run('ls', '--json'))).toMatchObject([{ name: NAME }]);
  expect(await run('kv', 'get', NAME)).toBe(
    JSON.parse(await run('kv', 'get', NAME, '--json')).value,
  );
});
