/**
 * `npm test` installs missing packages, runs the quick tests, and prints `N passed, N failed` as
 * its last line. Pass `--all` to run every test, or a filter to run every matching file. `--checks`
 * first runs the format, lint, type, build, and package checks, and includes them in the count.
 */

import { spawn } from 'node:child_process';
import {
  chmodSync,
  existsSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  statSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { runChecks } from './checks.mjs';
import { reportHang } from './hang-report.mjs';
import { install, missing } from './packages.mjs';
import { pack } from './packed.mjs';
import { ensureInstalled } from './setup.mjs';
import { closingLine, failureLines, skipLines, tally } from './tally.mjs';

/**
 * The run counts as hung if no test finishes for this long. There's no overall timeout, so slow
 * machines can still finish.
 */
const HANG_MS = 300_000;
const CHECK_EVERY_MS = 5_000;

const args = process.argv.slice(2);
const forVitest = args.filter((arg) => !/^--(all$|checks$|package=)/.test(arg));
const isAll = args.includes('--all');
// `npm test -w PACKAGE` passes the package's folder.
const onlyPackage = args.find((arg) => arg.startsWith('--package='))?.split('=')[1];
const { quick, slow } = JSON.parse(readFileSync('scripts/packages-needed.json', 'utf8'));

await ensureInstalled();
const { parseCLI } = await import('vitest/node');
const isQuick = !isAll && parseCLI(['vitest', 'run', ...forVitest]).filter.length === 0;
install(isAll ? { ...quick, ...slow } : quick);
const checks = args.includes('--checks') ? await runChecks() : { passed: 0, failed: 0 };
// Build first, because a build during the run would delete `dist/` while tests are using it. If the
// build fails, the tests that need it report the error.
if (isAll) await pack().catch(() => {});
const { report, ended } = await runTests();
const result = tally(report, ended, checks);
const lacking = missing(isQuick ? quick : { ...quick, ...slow });
for (const line of failureLines(report)) console.log(line);
for (const line of skipLines({ skipped: result.skipped, isQuick, lacking })) console.log(line);
const isEmpty = report?.testResults.length === 0;
console.log(isEmpty ? `No test files match: ${forVitest.join(' ')}` : closingLine(result));
process.exitCode = result.failed > 0 || result.passed === 0 ? 1 : 0;

async function runTests() {
  const folder = makeTemporaryFolder();
  const output = join(folder, 'report.json');
  // Many tests cause warnings on purpose, so the quick run shows its standard error only after a failure.
  const errors = join(folder, 'stderr');
  const ended = await vitest(folder, isQuick ? openSync(errors, 'a') : 'inherit', [
    'run',
    `--reporter=${isQuick ? 'minimal' : 'default'}`,
    '--reporter=json',
    '--reporter=./scripts/progress-reporter.mjs',
    `--outputFile.json=${output}`,
    ...forVitest,
  ]);
  if (isQuick && ended !== 0) console.log(readFileSync(errors, 'utf8'));
  return { report: existsSync(output) ? JSON.parse(readFileSync(output, 'utf8')) : null, ended };
}

/**
 * Creates this run's temporary directory. The name is short because socket paths have a length
 * limit.
 */
function makeTemporaryFolder() {
  const folder = mkdtempSync(join(tmpdir(), 'hf-'));
  // Servers that run as other users write here, too.
  chmodSync(folder, 0o1777);
  process.once('exit', () => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));
  return folder;
}

/** Returns the exit code, or undefined if the tests did not finish. */
function vitest(folder, stderr, words) {
  const progressFile = join(folder, 'under-way');
  const excluded = [
    ...(isQuick ? ['**/*.slow.test.ts'] : []),
    ...(onlyPackage ? ['test/**', `packages/!(${onlyPackage})/**`] : []),
  ];
  // The tests run in a separate process group, so that all workers can be killed together.
  const child = spawn(process.execPath, ['node_modules/vitest/vitest.mjs', ...words], {
    stdio: ['ignore', 'inherit', stderr],
    detached: true,
    env: {
      ...process.env,
      TMPDIR: folder,
      HOLDFAST_TEST_PROGRESS: progressFile,
      HOLDFAST_TEST_EXCLUDE: excluded.join(),
      HOLDFAST_TEST_WITHOUT: isQuick ? Object.keys(slow).join() : '',
    },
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
      if (isQuick) process.stdout.write('.');
      const changed = existsSync(progressFile) ? statSync(progressFile).mtimeMs : began;
      if (Date.now() - changed <= HANG_MS) return;
      clearInterval(timer);
      console.log(
        `The run appears to be hung: no test has finished in ${HANG_MS / 60_000} minutes.`,
      );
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
