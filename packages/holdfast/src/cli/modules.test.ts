import { execFile } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';
import { temporaryDirectory } from '../../../../test/support/directory.ts';

const SOURCES = new URL('../', import.meta.url).href;
const RUN = [
  'take a',
  'ls',
  'who a',
  'token a',
  'break a --reason x',
  'put k v',
  'get k',
  'del k',
  'cron ls',
  'doctor',
  'advance',
];
const LOADED_ONLY = ['run', 'lead', 'watch', 'console', 'copy', 'adopt'];

test('commands on a directory load nothing from the etcd package', async () => {
  const coverage = temporaryDirectory();
  const program = `
    const { loadProgram } = await import('${SOURCES}cli/program.ts');
    const running = setInterval(() => {}, 1_000);
    for (const name of ${JSON.stringify(LOADED_ONLY)}) await loadProgram(name);
    for (const args of ${JSON.stringify(RUN.map((line) => line.split(' ')))}) {
      if (await (await loadProgram(args[0])).run(args)) throw new Error(args[0]);
    }
    clearInterval(running);`;
  // The coverage report lists every module that has run.
  const env = { ...process.env, NODE_V8_COVERAGE: coverage, HOLDFAST_URL: temporaryDirectory() };
  await promisify(execFile)(
    process.execPath,
    [...SOURCE_FLAGS, '--input-type=module', '-e', program],
    { env },
  );
  const loaded = readdirSync(coverage)
    .flatMap(
      (name) => JSON.parse(readFileSync(join(coverage, name), 'utf8')).result as { url: string }[],
    )
    .map(({ url }) => url.replace(SOURCES, ''));
  expect(loaded).toContain('cli/console.ts');
  expect(loaded.filter((name) => name.includes('/packages/etcd/'))).toEqual([]);
}, 120_000);
