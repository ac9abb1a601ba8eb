/** Tests the scripts that run tests and experiments. */
import { existsSync } from 'node:fs';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { parseArguments } from '../../scripts/arguments.ts';
import { findEntries, KINDS, type Kind, load, names } from '../../scripts/catalog.ts';
import { install, locate, missing } from '../../scripts/packages.mjs';
import { BELOW_TARGET, runAll } from '../../scripts/run-all.ts';
import { closingLine, failureLines, skipLines, tally } from '../../scripts/tally.mjs';

describe('arguments', () => {
  test('separates positional arguments from options, and gives an option the next word as its value', () => {
    expect(parseArguments(['paused-holder', '--guard', 'redis', '--seed=7'])).toEqual({
      words: ['paused-holder'],
      options: { guard: 'redis', seed: '7' },
    });
  });

  test('a flag never swallows the word after it', () => {
    expect(parseArguments(['--long', 'backend', '--json'])).toEqual({
      words: ['backend'],
      options: { long: true, json: true },
    });
  });

  test('an option without a value is true', () => {
    expect(parseArguments(['--fast', '--slow']).options).toEqual({ fast: true, slow: true });
  });

  test('a value may contain an equals sign', () => {
    expect(parseArguments(['--url=postgres://h/?a=b']).options).toEqual({
      url: 'postgres://h/?a=b',
    });
  });
});

describe('packages', () => {
  test("finds a command on the PATH, but not one that doesn't exist", () => {
    expect(existsSync(locate('node') ?? '')).toBe(true);
    expect(locate('holdfast-no-such-command')).toBeUndefined();
  });

  test('looks up an absolute path directly', () => {
    expect(locate(process.execPath)).toBe(process.execPath);
    expect(locate('/no/such/path')).toBeUndefined();
  });

  test("a test that uses a program listed in HOLDFAST_TEST_WITHOUT fails, even if it's installed", () => {
    expect(installed('node')).toBe(true);
    vi.stubEnv('HOLDFAST_TEST_WITHOUT', 'etcd,node');
    onTestFinished(() => void vi.unstubAllEnvs());
    expect(installed('node')).toBe(false);
    expect(() => locate('node')).toThrow('*.slow.test.ts');
  });

  test('each missing package is named once', () => {
    const needs = { node: 'nodejs', 'no-such-a': 'brings-both', 'no-such-b': 'brings-both' };
    expect(missing(needs)).toEqual(['brings-both']);
  });

  test('nothing is installed when nothing is missing', () => {
    expect(install({ node: 'nodejs' })).toEqual([]);
  });
});

describe('the summary line', () => {
  const report = (over: object): object => ({
    numPassedTests: 3,
    numFailedTests: 0,
    numPendingTests: 0,
    numTodoTests: 0,
    testResults: [],
    ...over,
  });

  test('counts what passed and failed', () => {
    expect(closingLine(tally(report({ numPendingTests: 2 }), 0))).toBe('3 passed, 0 failed');
  });

  test('a file that does not load counts as a failure and is named', () => {
    const broken = report({
      testResults: [
        { status: 'failed', name: 'a.test.ts', message: 'no such import', assertionResults: [] },
      ],
    });
    expect(tally(broken, 1).failed).toBe(1);
    expect(failureLines(broken)).toEqual(['failed to load a.test.ts: no such import']);
  });

  test('a failed test counts once and is shown with its first line', () => {
    const assertion = { status: 'failed', fullName: 'x holds', failureMessages: ['no\n at …'] };
    const failed = report({
      numFailedTests: 1,
      testResults: [{ status: 'failed', name: 'a.test.ts', assertionResults: [assertion] }],
    });
    expect(tally(failed, 1).failed).toBe(1);
    expect(failureLines(failed)).toEqual(['failed: a.test.ts › x holds', '  no']);
  });

  test('is preceded by a note about skipped tests and missing packages', () => {
    const run = { skipped: 0, isQuick: false, lacking: [] };
    expect(skipLines(run)).toEqual([]);
    expect(skipLines({ ...run, isQuick: true })).toEqual([expect.stringContaining('-- --all')]);
    expect(skipLines({ ...run, skipped: 2 })).toEqual([expect.stringContaining('Skipped: 2')]);
    expect(skipLines({ ...run, skipped: 2, lacking: ['nginx'] })[1]).toMatch('installed: nginx.');
  });

  test('counts an error outside any test, an interrupted run, and a missing report as failures', () => {
    expect(tally(report({}), 1).failed).toBe(1);
    expect(tally(report({}), undefined).failed).toBe(1);
    expect(tally(null, 0)).toEqual({ passed: 0, failed: 1, skipped: 0 });
  });

  test('includes the other checks in the test counts', () => {
    expect(tally(report({}), 0, { passed: 5, failed: 1 })).toEqual({
      passed: 8,
      failed: 1,
      skipped: 0,
    });
  });
});

const programs = (Object.keys(KINDS) as Kind[]).flatMap((kind) =>
  names(kind).map((name) => [kind, name] as const),
);

describe('programs', () => {
  test('each experiment and group has a unique name', () => {
    const groups = new Set(findEntries('prove').map(({ group }) => group));
    const words = [...names('prove'), ...groups];
    expect(words).toEqual([...new Set(words)]);
  });

  test.each(programs)('%s %s loads, has a description, and can be run', async (kind, name) => {
    const program = await load(kind, name);
    expect(program.about).toMatch(/^.{10,100}$/);
    expect(program.run).toBeTypeOf('function');
    for (const [command, name] of Object.entries(program.needs ?? {})) {
      expect([command, name]).toEqual([expect.stringMatching(/\S/), expect.stringMatching(/\S/)]);
    }
  });
});

test('--all fails if a program fails, crashes, or hangs, but not if it misses a speed target', async () => {
  const log = vi.spyOn(console, 'log').mockImplementation(() => {});
  onTestFinished(() => log.mockRestore());
  const run = (programs: object, limitMs?: number): Promise<boolean> =>
    runAll(new Map(Object.entries(programs).map(([name, code]) => [name, ['-e', code]])), limitMs);
  expect(await run({ fine: '0', slow: `process.exit(${BELOW_TARGET})` })).toBe(true);
  expect(
    await run({ wrong: 'process.exit(1)', killed: 'process.kill(process.pid, 9)', fine: '0' }),
  ).toBe(false);
  expect(String(log.mock.lastCall)).toMatch(/^all +\d+ s {2}1 of 3 held$/);
  expect(await run({ hangs: 'setTimeout(() => {}, 30_000)' }, 100)).toBe(false);
  expect(log.mock.calls.join('\n')).toMatch(/^hangs .* FAILED: timed out$/m);
});
