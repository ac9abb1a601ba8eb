/**
 * Builds the guards from the guide to writing your own, plus a small backend, and runs the
 * published test suites on them. They're built outside the repository, using only the package
 * tarball. Each control removes one protection from the database guard, which must make a test
 * fail.
 */
import { execFile } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { replaceOnce } from '#support/replace-once.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import type { Experiment } from '../../../scripts/experiment.ts';
import { findBlocks } from '../../../scripts/markdown.ts';
import { installPacked } from '../../../scripts/packed.mjs';
import { tool } from '../../../scripts/tool.mjs';

const SUITES = {
  'database guard': 'guard.test.js',
  'database connection': 'connection.test.js',
  'document guard': 'documents.test.js',
  backend: 'small-backend-suite.js',
};
const SUITE_MS_MAX = 120_000;

const compilerOptions = {
  strict: true,
  target: 'esnext',
  lib: ['es2026', 'esnext.disposable'],
  types: ['node'],
  module: 'nodenext',
  rewriteRelativeImportExtensions: true,
};

/** The guide leaves testing the document guard to the reader, so we supply that test here. */
const DOCUMENTS_TEST = `import { test } from 'node:test';
import { guardSuite } from 'holdfast/testing/suites';
import { guardDocuments } from './documents.js';

async function create() {
  const docs = new Map();
  const update = async (id, change) => docs.set(id, change(docs.get(id) ?? {})).get(id);
  return {
    open: async (options) => guardDocuments(update, options),
    read: (handle, name) => handle.get(name),
    write: (handle, name, value) => handle.set(name, value),
  };
}
const lacks = { rollback: 'the store has no transactions' };
for (const { name, run } of guardSuite({ create, lacks })) test(name, run);
`;

/** Tests how the database guard handles its connection, which the published suite doesn't cover. */
const CONNECTION_TEST = `import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { guardSql } from './guard.js';

const pool = new pg.Pool({ connectionString: process.env.TEST_DATABASE_URL });
const guard = await guardSql(pool, { idleTimeout: '1s' });
const held = (lock) => ({ lock, token: 1, ensureHeld() {} });
await pool.query('truncate marks');
after(() => pool.end());

test('an abort stops a statement', async () => {
  const signal = AbortSignal.timeout(500);
  await assert.rejects(guard.withFence(held('a'), (sql) => sql('select pg_sleep(4)'), { signal }));
  await guard.withFence(held('a'), () => {}, { waitTimeout: '2s' });
});

test('a certain rollback is rejected', async () => {
  const twice = 'create table u (i int unique initially deferred); insert into u values (1), (1)';
  for (const work of [(sql) => sql('select 1/0').catch(() => {}), (sql) => sql(twice)])
    await assert.rejects(guard.withFence(held('b'), work), { code: 'invalid-argument', outcome: 'rejected' });
});

test('hung work returns its connection', async () => {
  let inUse;
  const work = () => pause(2000).then(() => (inUse = pool.totalCount - pool.idleCount));
  await assert.rejects(guard.withFence({ lock: 'c', token: 1 }, work, { lock: 'c' }));
  assert.equal(inUse, 0, 'the connection is kept');
});

test('statements take turns', async (t) => {
  const { query } = pg.Client.prototype;
  let [running, most] = [0, 0];
  t.mock.method(pg.Client.prototype, 'query', function (...args) {
    most = Math.max(most, ++running);
    return query.apply(this, args).finally(() => running--);
  });
  await guard.withFence(held('d'), (sql) => sql('select pg_sleep(0.6)'));
  assert.equal(most, 1, 'statements overlap');
});
`;

/**
 * The controls for each suite. Each lists a piece of the guard's code, its replacement, the test
 * that must then fail, and the expected error.
 */
const FAULTS = {
  [SUITES['database guard']]: [
    ['sql(LOCK,', 'sql(READ,', 'holder pauses', /Update \d was lost/],
    ['rejectTransactionControl(text);', '', 'tries to commit', /Update \d was lost/],
  ],
  [SUITES['database connection']]: [
    ['.catch(rolledBack)', '', 'certain rollback', /outcome: 'unknown'/],
    [', lost]', ', lost.catch(() => new Promise(() => {}))]', 'hung work', /connection is kept/],
    ['previous.then(', 'Promise.resolve().then(', 'take turns', /statements overlap/],
    [
      'check_interval = 100',
      'check_interval = 0',
      'abort stops',
      /Timed out starting the transaction|lock timeout/,
    ],
  ],
} as const;

export const experiment: Experiment = {
  about:
    'custom guards and a custom backend built on the public API pass the published test suites',
  needs: { initdb: 'postgresql' },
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
    const good = readFileSync(guard, 'utf8');
    const controls: Record<string, string> = {};
    let broke = true;
    for (const [file, faults] of Object.entries(FAULTS)) {
      for (const [text, replacement, test, harm] of faults) {
        writeFileSync(guard, replaceOnce(good, text, replacement));
        const { ok, summary, output } = await runSuite(join(project, file), env, test);
        const isCaught = !ok && harm.test(output);
        if (!isCaught) log(output);
        controls[test] = summary;
        broke &&= isCaught;
      }
    }
    return { ok: haveAllPassed && broke, results, control: { broke, ...controls } };
  },
};

async function writeProject(project: string): Promise<void> {
  const write = (file: string, text: string) => writeFileSync(join(project, file), text);
  await installPacked(project, ['pg', '@types/pg']);
  write('package.json', '{ "type": "module" }');
  write('tsconfig.json', JSON.stringify({ compilerOptions }));
  write(SUITES['document guard'], DOCUMENTS_TEST);
  write(SUITES['database connection'], CONNECTION_TEST);
  cpSync('test/experiments/as-documented/extend', project, { recursive: true });
  for (const { file, code } of findBlocks(readFileSync('docs/guides/write-your-own.md', 'utf8'))) {
    if (file) write(file, code);
  }
}

function runSuite(
  file: string,
  env: NodeJS.ProcessEnv,
  pattern = '.',
): Promise<{ ok: boolean; summary: string; output: string }> {
  return new Promise((resolve) => {
    const args = ['--test-reporter=tap', `--test-name-pattern=${pattern}`, file];
    execFile(process.execPath, args, { env, timeout: SUITE_MS_MAX }, (error, stdout, stderr) => {
      const count = (word: string) =>
        Number(new RegExp(`^# ${word} (\\d+)`, 'm').exec(stdout)?.[1]);
      const summary = `${count('pass')} passed, ${count('fail')} failed`;
      resolve({ ok: !error && count('pass') > 0, summary, output: stdout + stderr });
    });
  });
}
