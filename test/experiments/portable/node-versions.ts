/**
 * Runs the tests on every supported Node.js version. A short run covers the base utilities, the
 * file backend, HTTP/2, and bundled programs. A long run covers everything.
 *
 * The control starts the same program on a version that's too old, where it must fail and report
 * the required version.
 */
import { spawnSync } from 'node:child_process';
import { chmodSync, readFileSync } from 'node:fs';
import { delimiter, dirname, join } from 'node:path';
import type { Context, Experiment, Report, Results } from '../../../scripts/experiment.ts';
import { installProgram } from '../support/conda.ts';

const VERSIONS = ['22', '24', '26'];
const TOO_OLD = '18';
const SHORT = [
  'packages/holdfast/src/base',
  'packages/etcd/src/client/grpc',
  'packages/holdfast/src/backend/directory',
  'integration/bundle',
];
const START_MS_MAX = 300_000;
const TESTS_MS_MAX = 1_800_000;

export const experiment: Experiment = {
  about: 'the tests also pass on Node.js 22, 24, and 26',
  run,
};

async function run(context: Context): Promise<Report> {
  const results: Record<string, Results[string]> = {};
  let failed = 0;
  for (const version of VERSIONS) {
    const bin = installNode(context, version);
    const result = runTests(context, bin, context.long ? [] : SHORT);
    failed += result.failed;
    results[`Node.js ${result.version}`] = `${result.passed} passed, ${result.failed} failed`;
    context.log(`${result.version}: ${results[`Node.js ${result.version}`]}`);
    for (const name of result.failures) context.log(`  failed: ${name}`);
  }
  const old = spawnSync(join(installNode(context, TOO_OLD), 'node'), ['scripts/start.mjs'], {
    encoding: 'utf8',
    timeout: START_MS_MAX,
  });
  const broke = old.status === 1 && /^Node 20\.\d+ or newer is required/m.test(old.stderr);
  return {
    ok: failed === 0 && broke,
    results,
    control: { broke, [`on Node.js ${TOO_OLD}`]: old.stderr.trim() },
  };
}

/** Installs a version from conda-forge, and returns the folder with its programs. */
function installNode({ scratch }: Context, version: string): string {
  // Some tests run programs as another user.
  chmodSync(scratch, 0o755);
  return dirname(installProgram(scratch, `nodejs=${version}`, 'node'));
}

interface VitestReport {
  readonly numPassedTests: number;
  readonly numFailedTests: number;
  readonly numFailedTestSuites: number;
  readonly testResults: readonly {
    readonly assertionResults: readonly {
      readonly fullName: string;
      readonly status: string;
      readonly failureMessages: readonly string[];
    }[];
  }[];
}

interface Result {
  readonly version: string;
  readonly passed: number;
  readonly failed: number;
  readonly failures: readonly string[];
}

function runTests({ scratch }: Context, bin: string, filters: readonly string[]): Result {
  const node = join(bin, 'node');
  const version = spawnSync(node, ['--version'], { encoding: 'utf8' }).stdout.trim();
  const report = join(scratch, `${version}.json`);
  const args = ['run', '--reporter=json', `--outputFile=${report}`, ...filters];
  spawnSync(node, ['node_modules/vitest/vitest.mjs', ...args], {
    // Programs that the tests start by name must be of the same version.
    env: { ...process.env, PATH: `${bin}${delimiter}${process.env.PATH}` },
    stdio: 'inherit',
    timeout: TESTS_MS_MAX,
  });
  const { numPassedTests, numFailedTests, numFailedTestSuites, testResults } = JSON.parse(
    readFileSync(report, 'utf8'),
  ) as VitestReport;
  return {
    version,
    passed: numPassedTests,
    // A file that cannot be loaded has no failed test.
    failed: numFailedTests || numFailedTestSuites,
    failures: testResults
      .flatMap(({ assertionResults }) => assertionResults)
      .filter(({ status }) => status === 'failed')
      .map(({ fullName, failureMessages }) => `${fullName}: ${failureMessages[0]?.split('\n')[0]}`),
  };
}
