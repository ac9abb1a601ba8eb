/** Summarizes vitest's JSON report: failures, skipped tests, and one closing line. */
import { relative } from 'node:path';

/**
 * Counts tests. A file that could not be loaded, an error outside any test, and a run without a
 * report count as one failure each, so that no problem goes unnoticed.
 */
export function tally(report, exitCode, checks = { passed: 0, failed: 0 }) {
  const passed = (report?.numPassedTests ?? 0) + checks.passed;
  const skipped = (report?.numPendingTests ?? 0) + (report?.numTodoTests ?? 0);
  let failed = (report?.numFailedTests ?? 0) + filesNotLoaded(report).length;
  if (failed === 0 && (exitCode !== 0 || !report)) failed = 1;
  return { passed, failed: failed + checks.failed, skipped };
}

export function closingLine({ passed, failed }) {
  return `${passed} passed, ${failed} failed`;
}

/** Explains which tests didn't run and how to run them. `lacking` lists the missing packages. */
export function skipLines({ skipped, isQuick, lacking }) {
  const lines = [];
  if (isQuick) {
    lines.push(
      'This quick run excludes *.slow.test.ts files, browser tests, and servers other than PostgreSQL and Redis. To run everything: npm test -- --all',
    );
  }
  if (skipped === 0) return lines;
  lines.push(
    `Skipped: ${skipped} of the tests. They need a different program, OS, user, or setting. To list them, add --reporter=verbose`,
  );
  if (lacking.length > 0) {
    lines.push(
      `Not installed: ${lacking.join(', ')}. Install them yourself, or let npm test${isQuick ? '' : ' -- --all'} do it:`,
      '  It installs Debian packages when run as root, and conda-forge packages (including PostgreSQL and Redis) if you have micromamba.',
    );
  }
  return lines;
}

/** Returns a summary of the failures. */
export function failureLines(report) {
  const lines = filesNotLoaded(report).map(
    (file) => `failed to load ${name(file)}: ${file.message}`,
  );
  for (const file of report?.testResults ?? []) {
    for (const test of file.assertionResults) {
      if (test.status === 'failed') {
        lines.push(`failed: ${name(file)} › ${test.fullName}`);
        for (const message of test.failureMessages) lines.push(`  ${message.split('\n')[0]}`);
      }
    }
  }
  return lines;
}

function name(file) {
  return relative('.', file.name);
}

function filesNotLoaded(report) {
  return (report?.testResults ?? []).filter(
    (file) => file.status === 'failed' && file.assertionResults.every((t) => t.status !== 'failed'),
  );
}
