/**
 * `npm test`: installs missing packages, runs the quick tests, and ends with one line `N passed, N failed`. `--all` runs
 * every test, and a filter every file that matches it. `--checks` first runs format, lint, types, build and package
 * checks, and counts them, too.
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
import { runNode, SOURCE_FLAGS } from './source.mjs';
import { closingLine, failureLines, skipLines, tally } from './tally.mjs';

/** If no test ends for this long, the run hangs. The whole run has no limit, so that a slow machine can finish it. */
const HANG_MS = 300_000;
const CHECK_EVERY_MS = 5_000;

const args = process.argv.slice(2);
const forVitest = args.filter((arg) => !/^--(all$|checks$|package=)/.test(arg));
const isAll = args.includes('--all');
// `npm test -w PACKAGE` passes the folder of the package.
const onlyPackage = args.find((arg) => arg.startsWith('--package='))?.split('=')[1];
const { quick, slow } = JSON.parse(readFileSync('scripts/packages-needed.json', 'utf8'));

await ensureInstalled();
const { parseCLI } = await import('vitest/node');
const isQuick = !isAll && parseCLI(['vitest', 'run', ...forVitest]).filter.length === 0;
install(isAll ? { ...quick, ...slow } : quick);
const compiled = isAll && compileSqlite();
const checks = args.includes('--checks') ? await runChecks() : { passed: 0, failed: 0 };
// A build during the tests would remove `dist/` from under them. Tests that need the package report a failure.
if (isAll) await pack().catch(() => {});
await compiled;
const { report, ended } = await runTests();
const result = tally(report, ended, checks);
const lacking = missing(isQuick ? quick : { ...quick, ...slow });
for (const line of failureLines(report)) console.log(line);
for (const line of skipLines({ skipped: result.skipped, isQuick, lacking })) console.log(line);
const isEmpty = report?.testResults.length === 0;
console.log(isEmpty ? `no test file matches: ${forVitest.join(' ')}` : closingLine(result));
process.exitCode = result.failed > 0 || result.passed === 0 ? 1 : 0;

/** Compiles better-sqlite3 once, outside the time limits of the tests. If that fails, the tests that need it report why. */
async function compileSqlite() {
  if (missing({ 'g++': 'g++', make: 'make' }).length > 0) return;
  const program = `import('./test/support/stores/better-sqlite3.ts').then((addon) => addon.buildBetterSqlite())`;
  await runNode([...SOURCE_FLAGS, '--eval', program]);
}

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

/** Makes the folder for all temporary files of this run. Its name is short, because the path of a socket must be. */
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
