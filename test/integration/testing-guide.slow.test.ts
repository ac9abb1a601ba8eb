/** Runs the tests in docs/guides/testing.md as printed, with `node --test` on SQLite and on PGlite. */
import { execFile } from 'node:child_process';
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { replaceOnce } from '#support/replace-once.ts';
import { findBlocks } from '../../scripts/markdown.ts';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';

const BLOCKS = findBlocks(readFileSync('docs/guides/testing.md', 'utf8'));
const TEST_FILES = ['report.test.ts', 'handler.test.ts', 'signup.test.ts', 'failure.test.ts'];
/** PGlite compiles and starts a whole PostgreSQL, which takes a busy machine more than a minute. */
const TIMEOUT_MS = 280_000;

/** Uses the `setup.ts` that mentions `driver`, and returns the test runner's report. */
async function runTests(driver: string, changeApp = (code: string) => code): Promise<string> {
  const cwd = temporaryDirectory();
  symlinkSync(resolve('node_modules'), join(cwd, 'node_modules'));
  writeFileSync(join(cwd, 'package.json'), '{ "type": "module" }');
  for (const { file, code } of BLOCKS) {
    if (!file || (file === 'setup.ts' && !code.includes(driver))) continue;
    writeFileSync(join(cwd, file), file === 'app.ts' ? changeApp(code) : code);
  }
  const args = [...SOURCE_FLAGS, '--test', '--test-reporter=tap', ...TEST_FILES];
  const options = { cwd, timeout: TIMEOUT_MS - 10_000 };
  const run = promisify(execFile)(process.execPath, args, options);
  return (await run.catch((error) => error)).stdout;
}

test.each(['better-sqlite3', 'pglite'])(
  'the tests pass with %s',
  async (driver) => {
    expect(await runTests(driver)).toContain('# pass 6\n# fail 0\n# cancelled 0\n');
  },
  TIMEOUT_MS,
);

test(
  "control: the tests notice an email that's sent too early, and one that isn't retried",
  async () => {
    const report = await runTests('better-sqlite3', (code) =>
      replaceOnce(replaceOnce(code, "'3d'", "'1d'"), "backoff: '1m'", 'retries: 0'),
    );
    expect(report).toContain('# pass 4\n# fail 2\n');
  },
  TIMEOUT_MS,
);

test(
  "control: the tests notice an onFailure handler that doesn't mark the email",
  async () => {
    const report = await runTests('better-sqlite3', (code) =>
      replaceOnce(code, 'markUndelivered?.(tx, payload.to, payload.subject)', '{}'),
    );
    expect(report).toContain('# pass 5\n# fail 1\n');
  },
  TIMEOUT_MS,
);
