/** Runs the CLI examples in the docs, and checks the table of exit codes against the code. */
import { execFile } from 'node:child_process';
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { EXIT } from '../../packages/holdfast/src/cli/exit-codes.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 300_000 });

const pages = ['docs/guides/command-line.md', 'docs/simulator.md'].map((path) =>
  readFileSync(path, 'utf8'),
);
const examples = pages.flatMap((text) =>
  [...text.matchAll(/^```console\n(.*?)^```/gms)].map(([, example = '']) => example),
);
let home = '';

beforeAll(() => {
  home = mkdtempSync(join(tmpdir(), 'holdfast-examples-'));
  const scripts = {
    holdfast: `exec '${process.execPath}' '${MAIN}' "$@"`,
    'job.sh': 'echo working',
  };
  for (const [name, script] of Object.entries(scripts)) {
    writeFileSync(join(home, name), `#!/bin/sh\n${script}\n`);
    chmodSync(join(home, name), 0o755);
  }
});
afterAll(() => rmSync(home, { recursive: true, force: true }));

/** Masks times, numbers, host names, and column widths, which depend on the machine. */
function comparable(output: string): string {
  return output
    .replace(/"holder":"[^"]*"/g, '"holder":"…"')
    .replace(/[\w.-]+[@:][\w.-]+( \([^)]*\))?(?= |$)/gm, 'HOLDER')
    .replace(/\d[\d:.TZ-]*/g, '0')
    .replace(/ +/g, ' ')
    .trim();
}

test.concurrent.each(examples)('example %# prints the output that the docs show', async (text) => {
  const commands = text.split('\n').filter((line) => line.startsWith('$ '));
  const expected = text.split('\n').filter((line) => !line.startsWith('$ '));
  // Each example gets its own lock store, as on a fresh machine.
  const state = mkdtempSync(join(home, 'state-'));
  const { HOLDFAST_URL: _, ...inherited } = process.env;
  const env = {
    ...inherited,
    XDG_STATE_HOME: state,
    PATH: `${home}${delimiter}${process.env.PATH}`,
  };
  const script = commands.map((line) => line.slice(2)).join('\n');
  const { stdout } = await promisify(execFile)('sh', ['-ec', script], { cwd: home, env });
  const shown = comparable(expected.join('\n').replace(/^…/, ''));
  // If the first line is "…", the page has left out some output.
  expect(comparable(stdout).slice(expected[0] === '…' ? -shown.length : 0)).toBe(shown);
});

test('the docs have CLI examples, and list the same exit codes as the program', () => {
  expect(examples.length).toBeGreaterThan(5);
  const codes = readFileSync('docs/guides/command-line.md', 'utf8')
    .match(/(?<=^\| )\d+(?= \|)/gm)
    ?.map(Number);
  expect(codes).toEqual(Object.values(EXIT));
});
