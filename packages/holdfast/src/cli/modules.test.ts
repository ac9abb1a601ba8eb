/** Tests that each command only loads the modules that it needs. */

import { execFile } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';

const SOURCES = new URL('../', import.meta.url).href;
const RUN = [
  'lock take a',
  'ls',
  'lock who a',
  'lock token a',
  'lock break a --reason x',
  'kv put k v',
  'kv get k',
  'kv del k',
  'cron ls',
  'doctor',
  'store advance',
];
const LOADED_ONLY = ['run', 'lead', 'kv watch', 'console', 'store copy', 'store adopt'];

test("a command on a directory store doesn't load its sibling commands or the etcd package", async () => {
  const coverage = temporaryDirectory();
  const program = `
    const { loadProgram, runProgram } = await import('${SOURCES}cli/program.ts');
    const running = setInterval(() => {}, 1_000);
    for (const name of ${JSON.stringify(LOADED_ONLY)}) await loadProgram(name.split(' '));
    for (const args of ${JSON.stringify(RUN.map((line) => line.split(' ')))}) {
      if (await runProgram(args)) throw new Error(args[0]);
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
  expect(loaded).not.toContain('cli/store/restore.ts');
  expect(loaded.filter((name) => name.includes('/packages/etcd/'))).toEqual([]);
}, 120_000);
