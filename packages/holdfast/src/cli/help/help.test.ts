/** Tests the CLI's help text. */

import { expect, test } from 'vitest';
import { runCommand } from '#support/commands.ts';
import { loadProgram, runProgram } from '../program.ts';

async function help(...path: string[]): Promise<string> {
  const { out } = await runCommand({ run: runProgram }, ['help', ...path]);
  return out.replace(/\s+/g, ' ');
}

test('the help lists all 18 commands, and separates the stable ones from the rest', async () => {
  expect((await loadProgram()).commands).toHaveLength(18);
  expect(await help()).toMatch(
    /Stable commands: run .*: who, break store .*Experimental commands.*: take, renew/,
  );
});

test.each([
  ['run', false],
  ['cron ls', false],
  ['lock', false],
  ['lock who', false],
  ['store verify', false],
  ['lock take', true],
  ['witness sequencer run', true],
])('the help of %s says whether it is experimental: %s', async (line, isExperimental) => {
  const text = await help(...line.split(' '));
  expect(text).toContain(`Usage: holdfast ${line} `);
  expect(text.includes('This command is experimental')).toBe(isExperimental);
});

test('stable commands mark their experimental options', async () => {
  expect(await help('lead')).toMatch(/--address <address> [^-]*Experimental/);
});
