/**
 * `npm test [-- FILTER]`: installs missing packages, runs the tests, and ends with one line `N
 * passed, N failed`. `--checks` first runs format, lint, types, build and package checks, and
 * counts them, too.
 */

import { spawn } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { runChecks } from './checks.mjs';
import { reportHang } from './hang-report.mjs';
import { install } from './packages.mjs';
import { pack } from './packed.mjs';
import { ensureInstalled } from './setup.mjs';
import { closingLine, failureLines, tally } from './tally.mjs';

/** If no test ends for this long, the run hangs. The whole run has no limit, so that a slow machine can finish it. */
const HANG_MS = 300_000;
const CHECK_EVERY_MS = 1_000;

const args = process.argv.slice(2);
const filters = args.filter((arg) => !/^--(checks$|package=)/.test(arg));
// `npm test -w PACKAGE` passes the folder of the package, which vitest.config.ts reads.
process.env.HOLDFAST_TEST_PACKAGE =
  args.find((arg) => arg.startsWith('--package='))?.split('=')[1] ?? '';

ensureInstalled();
const missing = install(JSON.parse(readFileSync('scripts/packages-needed.json', 'utf8')));
if (missing.length > 0) {
  console.log(
    `not installed: ${missing.join(', ')} (Debian packages need root, and those of conda-forge micromamba)`,
  );
  console.log('tests that need these packages are skipped');
}
const failedChecks = args.includes('--checks') ? await runChecks() : { passed: 0, failed: 0 };
// A build during the tests would remove `dist/` from under them. Tests that need the package report a failure.
if (filters.length === 0) await pack().catch(() => {});
const { report, ended } = await runTests(filters);
for (const line of failureLines(report)) console.log(line);
const result = tally(report, ended, failedChecks);
const isEmpty = report?.testResults.length === 0;
console.log(isEmpty ? `no test file matches: ${filters.join(' ')}` : closingLine(result));
process.exitCode = result.failed > 0 || result.passed === 0 ? 1 : 0;

async function runTests(words) {
  const folder = mkdtempSync(join(tmpdir(), 'holdfast-test-'));
  const output = join(folder, 'report.json');
  try {
    const ended = await vitest(folder, [
      'run',
      '--reporter=default',
      '--reporter=json',
      '--reporter=./scripts/progress-reporter.mjs',
      `--outputFile.json=${output}`,
      ...words,
    ]);
    return { report: existsSync(output) ? JSON.parse(readFileSync(output, 'utf8')) : null, ended };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** Returns the exit code, or undefined if the tests did not finish. */
function vitest(folder, words) {
  const progressFile = join(folder, 'under-way');
  // The tests run in a separate process group, so that all workers can be killed together.
  const child = spawn(process.execPath, ['node_modules/vitest/vitest.mjs', ...words], {
    stdio: ['ignore', 'inherit', 'inherit'],
    detached: true,
    env: { ...process.env, HOLDFAST_TEST_PROGRESS: progressFile },
  });
  const killAll = () => {
    try {
      process.kill(-child.pid, 'SIGKILL');
    } catch {
      // The process has already exited.
    }
  };
  const stop = () => {
    killAll();
    process.exit(130);
  };
  process.once('SIGINT', stop).once('SIGTERM', stop);
  return new Promise((resolve) => {
    const began = Date.now();
    let reported;
    const timer = setInterval(() => {
      const changed = existsSync(progressFile) ? statSync(progressFile).mtimeMs : began;
      if (Date.now() - changed <= HANG_MS) return;
      clearInterval(timer);
      console.log(`no test has ended for ${HANG_MS / 60_000} minutes`);
      if (existsSync(progressFile)) console.log(readFileSync(progressFile, 'utf8'));
      reported = reportHang(child.pid).finally(killAll);
    }, CHECK_EVERY_MS);
    child.on('exit', async (code) => {
      clearInterval(timer);
      await reported;
      resolve(reported ? undefined : (code ?? 1));
    });
  });
}
