/**
 * Builds the guards of "Write your own" and a small engine outside the repository, with only the packed library, and runs
 * the shipped suites on them. The control is the same database guard without its row lock, which must lose an update.
 */
import { execFile } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Experiment } from '../../scripts/experiment.ts';
import { findBlocks } from '../../scripts/markdown.ts';
import { installPacked } from '../../scripts/packed.mjs';
import { tool } from '../../scripts/tool.mjs';
import { startPostgres } from '../support/servers/postgres.ts';
import { replaceOnce } from './tutorials/reader.ts';

const SUITES = {
  'database guard': 'guard.test.js',
  'document guard': 'documents.test.js',
  engine: 'small-engine-suite.js',
};
const SUITE_MS_MAX = 120_000;

const compilerOptions = {
  strict: true,
  target: 'es2022',
  lib: ['es2023', 'esnext.disposable'],
  types: ['node'],
  module: 'nodenext',
  rewriteRelativeImportExtensions: true,
};

/** The page leaves this test to its reader. */
const DOCUMENTS_TEST = `import { test } from 'node:test';
import { guardSuite } from 'holdfast/testing';
import { guardDocuments } from './documents.js';

async function create() {
  const docs = new Map();
  const update = async (id, change) => docs.set(id, change(docs.get(id) ?? {})).get(id);
  return {
    open: async (options) => guardDocuments(update, options),
    read: (handle, name) => handle.get('orders/' + name),
    write: (handle, name, value) => handle.set('orders/' + name, value),
  };
}
const lacks = { rollback: 'the store has no transactions' };
for (const { name, run } of guardSuite({ create, lacks })) test(name, run);
`;

export const experiment: Experiment = {
  about:
    'guards and an engine that use only the packed library compile, and pass the shipped suites',
  needs: { initdb: 'postgresql-15' },
  async run({ cleanup, log, seed }) {
    const project = mkdtempSync(join(tmpdir(), 'holdfast-extend-'));
    cleanup(() => rmSync(project, { recursive: true, force: true }));
    await writeProject(project);
    const errors = await tool('tsc', '-p', project);
    if (errors !== undefined) throw new Error(errors);

    await using postgres = await startPostgres();
    const env = { TEST_DATABASE_URL: postgres.url, HOLDFAST_TEST_SEED: `${seed}` };
    const results: Record<string, string> = {};
    let haveAllPassed = true;
    for (const [name, file] of Object.entries(SUITES)) {
      const { ok, summary, output } = await runSuite(join(project, file), env);
      if (!ok) log(output);
      results[name] = summary;
      haveAllPassed &&= ok;
    }

    const guard = join(project, 'guard.js');
    writeFileSync(guard, replaceOnce(readFileSync(guard, 'utf8'), 'sql(LOCK,', 'sql(READ,'));
    const faulty = await runSuite(join(project, SUITES['database guard']), env);
    const broke = !faulty.ok && /the update \d is lost/.test(faulty.output);
    return {
      ok: haveAllPassed && broke,
      results,
      control: { broke, 'database guard': faulty.summary },
    };
  },
};

async function writeProject(project: string): Promise<void> {
  const write = (file: string, text: string) => writeFileSync(join(project, file), text);
  await installPacked(project, ['pg', '@types/pg']);
  write('package.json', '{ "type": "module" }');
  write('tsconfig.json', JSON.stringify({ compilerOptions }));
  write(SUITES['document guard'], DOCUMENTS_TEST);
  cpSync('test/experiments/extend', project, { recursive: true });
  for (const { file, code } of findBlocks(readFileSync('docs/guides/write-your-own.md', 'utf8'))) {
    if (file) write(file, code);
  }
}

function runSuite(
  file: string,
  env: NodeJS.ProcessEnv,
): Promise<{ ok: boolean; summary: string; output: string }> {
  return new Promise((resolve) => {
    const args = ['--test-reporter=tap', file];
    execFile(process.execPath, args, { env, timeout: SUITE_MS_MAX }, (error, stdout, stderr) => {
      const count = (word: string) =>
        Number(new RegExp(`^# ${word} (\\d+)`, 'm').exec(stdout)?.[1]);
      const summary = `${count('pass')} passed, ${count('fail')} failed`;
      resolve({ ok: !error && count('pass') > 0, summary, output: stdout + stderr });
    });
  });
}
