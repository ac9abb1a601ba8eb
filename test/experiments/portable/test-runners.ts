/**
 * Runs the sample tests in `test-runners/` inside NestJS projects that use TypeORM, the package
 * tarball, and the defaults from `nest new`. Each control removes one workaround from the installed
 * package. Select projects with `--only`.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startPostgres } from '#support/servers/postgres.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { pack } from '../../../scripts/packed.mjs';

const SOURCES = 'test/experiments/portable/test-runners';
const TESTS = 17;
const STEP_MS_MAX = 240_000;

interface Project {
  readonly nest: string;
  readonly jest?: string;
}

const PROJECTS: Readonly<Record<string, Project>> = {
  'NestJS 10, Jest 29': { nest: '10', jest: '29' },
  'NestJS 11, Jest 29': { nest: '11', jest: '29' },
  'NestJS 11, Jest 30': { nest: '11', jest: '30' },
  'NestJS 12, Jest 30': { nest: '12', jest: '30' },
  'NestJS 12, Vitest': { nest: '12' },
};

/**
 * Each control edits the installed package, runs the matching tests, and expects them to fail with
 * `harm`.
 */
const CONTROLS = {
  'without CommonJS': {
    from: '.cjs"\n',
    to: '.js"\n',
    tests: 'sold once',
    harm: /import statement outside a module/,
  },
  'with a clock that ignores fake timers': {
    from: 'clockOn(globalThis)',
    to: 'clockOn({...require("node:timers"),performance,Date})',
    tests: 'two reports',
    harm: /Received: 0/,
  },
  'with tests that pin their backend': {
    from: 'backendId?.startsWith(prefix)===true',
    to: 'false',
    tests: 'before.*(sold once|itself books)',
    harm: /This database uses lock backend/,
  },
};

export const experiment: Experiment = {
  about: "NestJS projects can test a booking and a schedule with Jest's and Vitest's fake timers",
  needs: { initdb: 'postgresql' },
  run,
};

async function run({ scratch, options, cleanup, log }: Context): Promise<Report> {
  const server = await startPostgres();
  cleanup(() => server.stop());
  let databases = 0;
  const createDatabase = async (): Promise<string> => {
    await server.psql(`create database shop${++databases}`);
    return new URL(`/shop${databases}`, server.url).href;
  };
  const results: Record<string, number> = {};
  const control: Record<string, boolean> = {};
  for (const [name, project] of Object.entries(PROJECTS)) {
    if (!name.includes(`${options.only ?? ''}`)) continue;
    const folder = join(scratch, name.replace(/\W/g, ''));
    await createProject(folder, project);
    const { passed, output } = runTests(folder, project, { url: await createDatabase() });
    results[`${name}: tests passed`] = passed;
    log(output);
    if (project.jest !== '29') continue;
    for (const [what, { from, to, tests, harm }] of Object.entries(CONTROLS)) {
      const undo = changePackage(folder, from, to);
      control[what] = harm.test(
        runTests(folder, project, { url: await createDatabase(), tests }).output,
      );
      undo();
    }
  }
  const counts = Object.values(results);
  const ok =
    counts.length > 0 &&
    counts.every((count) => count === TESTS) &&
    Object.values(control).every(Boolean);
  return { ok, results, control };
}

async function createProject(folder: string, { nest, jest }: Project): Promise<void> {
  mkdirSync(join(folder, 'src'), { recursive: true });
  const write = (name: string, json: object) =>
    writeFileSync(join(folder, name), JSON.stringify(json));
  write('package.json', {
    dependencies: {
      ...Object.fromEntries(
        ['common', 'core', 'testing', 'typeorm'].map((name) => [`@nestjs/${name}`, nest]),
      ),
      ...(jest ? { jest, '@types/jest': jest, 'ts-jest': '29' } : { vitest: '4' }),
      holdfast: `file:${await pack()}`,
      typeorm: jest === '29' ? '0.3' : '1',
      pg: '8',
      typescript: '5',
      '@types/node': '24',
    },
    jest: {
      moduleFileExtensions: ['js', 'json', 'ts'],
      rootDir: 'src',
      testRegex: '.*\\.spec\\.ts$',
      transform: { '^.+\\.(t|j)s$': 'ts-jest' },
      testEnvironment: 'node',
    },
  });
  write('tsconfig.json', {
    compilerOptions: {
      // Jest 29 projects use the older settings, which also make ts-jest check the types.
      ...(jest === '29'
        ? { module: 'commonjs' }
        : { module: 'nodenext', isolatedModules: true, esModuleInterop: true }),
      target: 'ES2023',
      emitDecoratorMetadata: true,
      experimentalDecorators: true,
      skipLibCheck: true,
      strictNullChecks: true,
    },
  });
  for (const name of readdirSync(SOURCES)) {
    const source = readFileSync(join(SOURCES, name), 'utf8');
    writeFileSync(join(folder, 'src', name), jest ? source : forVitest(source));
  }
  const limits = { cwd: folder, timeout: STEP_MS_MAX, encoding: 'utf8' } as const;
  execFileSync(
    'npm',
    ['install', '--ignore-scripts', '--no-audit', '--prefer-offline', '--loglevel=error'],
    limits,
  );
  if (jest === '30') execFileSync('node_modules/.bin/tsc', ['--noEmit'], limits);
}

function forVitest(source: string): string {
  return source
    .replaceAll('jest.', 'vi.')
    .replaceAll(", doNotFake: ['nextTick']", '')
    .replaceAll("require('holdfast')", "(await import('holdfast'))");
}

function runTests(
  folder: string,
  { nest, jest }: Project,
  { url, tests = '.' }: { url: string; tests?: string },
) {
  const report = join(folder, 'report.json');
  rmSync(report, { force: true });
  // NestJS 12 ships as ES modules, which Jest can only load with this flag.
  const flags = jest && nest === '12' ? ['--experimental-vm-modules'] : [];
  const runner = jest
    ? ['node_modules/jest/bin/jest.js', '--runInBand', '--verbose', '--json']
    : [
        'node_modules/vitest/vitest.mjs',
        'run',
        '--globals',
        '--reporter=verbose',
        '--reporter=json',
      ];
  const { stdout, stderr, error } = spawnSync(
    process.execPath,
    [...flags, ...runner, `--outputFile=${report}`, '-t', tests],
    {
      cwd: folder,
      env: { ...process.env, DATABASE_URL: url, FORCE_COLOR: '0' },
      encoding: 'utf8',
      timeout: STEP_MS_MAX,
    },
  );
  // A test runner that doesn't exit on its own also counts as a failure.
  const passed: number = error ? 0 : JSON.parse(readFileSync(report, 'utf8')).numPassedTests;
  return { passed, output: stdout + stderr };
}

/**
 * Replaces a string throughout the installed package, and returns a function that undoes the
 * change.
 */
function changePackage(folder: string, from: string, to: string): () => void {
  const files = readdirSync(join(folder, 'node_modules/holdfast'), {
    recursive: true,
    withFileTypes: true,
  })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name))
    .map((path) => ({ path, text: readFileSync(path, 'utf8') }))
    .filter(({ text }) => text.includes(from));
  if (files.length === 0)
    throw new Error(`the control is outdated; the package does not contain: ${from}`);
  for (const { path, text } of files) writeFileSync(path, text.replaceAll(from, to));
  return () => {
    for (const { path, text } of files) writeFileSync(path, text);
  };
}
