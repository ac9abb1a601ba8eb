/**
 * Smoke-tests the packed package in an empty project. Checks that it loads with both `import` and
 * `require`, that a lock and a scheduled command run, that `holdfast console` serves its page, and
 * that the types resolve in both common module resolution modes.
 */

import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { installPacked } from './packed.mjs';
import { LIBRARY, PUBLIC_ENTRY_POINTS } from './workspaces.mjs';

const STEP_MS_MAX = 300_000;
const COMMAND = 'node_modules/holdfast/dist/cli/main.js';
const RESOLUTIONS = ['nodenext', 'bundler'];

/** Resolves to the error output, or `undefined` on success. */
export async function checkConsumer() {
  const folder = mkdtempSync(join(tmpdir(), 'holdfast-consumer-'));
  try {
    const { peerDependencies } = LIBRARY.manifest;
    await installPacked(folder, Object.keys(peerDependencies));
    const entries = PUBLIC_ENTRY_POINTS.map(({ name }) => name);
    writeProject(folder, entries);
    const steps = [
      ['import.mjs'],
      ['require.cjs'],
      ['one-copy.cjs'],
      ['loaded.mjs'],
      ['console.mjs'],
      [COMMAND, 'run', 'nightly', '--url', './locks', '--', process.execPath, '-e', ''],
      [COMMAND, 'witness', 'deal', 'one.policy', '--save', 'shares'],
      ...RESOLUTIONS.map((resolution) => typeCheck(resolution, 'use.ts')),
      typeCheck('nodenext', 'inferred.ts'),
    ];
    for (const step of steps) {
      const error = run(folder, step);
      if (error !== undefined) return error;
    }
    return undefined;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

function writeProject(folder, entries) {
  const file = (name, ...lines) => writeFileSync(join(folder, name), `${lines.join('\n')}\n`);
  const names = entries.map((entry, index) => [`m${index}`, entry]);
  // `holdfast/guard` has only types.
  const withValues = names.filter(([, entry]) => entry !== 'holdfast/guard');
  const check = ([name, entry]) =>
    `if (Object.keys(${name}).length === 0) throw new Error('${entry} exports nothing');`;
  file('package.json', '{ "type": "module" }');
  file(
    'import.mjs',
    ...names.map(([n, e]) => `import * as ${n} from '${e}';`),
    ...withValues.map(check),
  );
  file(
    'require.cjs',
    ...names.map(([n, e]) => `const ${n} = require('${e}');`),
    ...withValues.map(check),
  );
  file(
    'one-copy.cjs',
    `import('holdfast').then(({ LockClient }) => require('node:assert').equal(LockClient, require('holdfast').LockClient));`,
  );
  file(
    'loaded.mjs',
    `import { registerHooks } from 'node:module';`,
    `registerHooks({ resolve(name, context, next) {`,
    `  if (/^(node:|[.]|holdfast$)/.test(name)) return next(name, context);`,
    `  throw new Error('a lock in a directory loads ' + name);`,
    `} });`,
    `const { connect } = await import('holdfast');`,
    `const [owner, guest] = [await connect('./few'), await connect('./few')];`,
    `for (const locks of [guest, owner]) await locks.withLock('a', () => {}).then(() => locks.close());`,
  );
  file(
    'console.mjs',
    `import { spawn } from 'node:child_process';`,
    `import { createInterface } from 'node:readline';`,
    `const args = ['${COMMAND}', 'console', './few', '--port', '0'];`,
    `const server = spawn(process.execPath, args);`,
    `process.on('exit', () => server.kill('SIGKILL'));`,
    `for await (const line of createInterface(server.stderr)) {`,
    `  const [url] = /http:..127.0.0.1:[0-9]+/.exec(line) ?? [];`,
    `  if (!url) continue;`,
    `  const page = await fetch(url);`,
    `  if (page.ok) process.exit(0);`,
    `  throw new Error(await page.text());`,
    `}`,
    `throw new Error('the console did not start');`,
  );
  // `witness deal` loads a dependency in a thread.
  file(
    'one.policy',
    'witness a a+8d0c2f24+BHS84Lv+579MXacjIoc0RFxdFTvGFSf4YtGMjWUwaXMz',
    'group all 1 a',
    'quorum all',
    'tolerate 0',
  );
  // Emitting declarations for this file forces TypeScript to name types that it doesn't import.
  file(
    'inferred.ts',
    `import { followQueries } from 'holdfast/follow';`,
    `import { createHoldfast } from 'holdfast/postgres';`,
    `export const following = await createHoldfast({ connect: 0, totalCount: 0 }, { follow: followQueries() });`,
    `export const holdfast = await createHoldfast({ connect: 0, totalCount: 0 });`,
    `export const imports = holdfast.defineJob('import', (_, job) => job.id);`,
    `export const billing = holdfast.schedule('billing', '0 2 1 * *', () => {});`,
    `export const reports = [imports.get('a'), holdfast.jobs.list(), holdfast.effects.get('a')] as const;`,
    `export const lock = holdfast.locks.acquire('a');`,
    `export const grants = [lock, holdfast.locks.acquire(['a', 'b']), holdfast.locks.inspect('a'), holdfast.locks.election('a').campaign()] as const;`,
  );
  file(
    'use.ts',
    ...names.map(([n, e]) => `import * as ${n} from '${e}';`),
    `import { HoldfastError } from 'holdfast';`,
    `const outcome: 'rejected' | 'unknown' = new HoldfastError('stale-token', 'x').outcome;`,
    `// @ts-expect-error: the codes are closed, so the types have really been read`,
    `new HoldfastError('no-such-code', 'x');`,
    `export const all: unknown[] = [outcome, ${names.map(([n]) => n).join(', ')}];`,
  );
}

function typeCheck(resolution, file) {
  const module = resolution === 'bundler' ? 'esnext' : 'nodenext';
  const flags = [
    '--strict',
    '--noEmit',
    '--declaration',
    '--target',
    'esnext',
    '--lib',
    'es2026,esnext.disposable',
  ];
  const modules = ['--module', module, '--moduleResolution', resolution, '--types', 'node'];
  return [resolve('node_modules/typescript/bin/tsc'), ...flags, ...modules, file];
}

/** Runs Node.js and returns the error output, or `undefined` on success. */
function run(folder, args) {
  const options = { cwd: folder, encoding: 'utf8', timeout: STEP_MS_MAX };
  const { status, stdout, stderr, error } = spawnSync(process.execPath, args, options);
  return status === 0 ? undefined : `${args.join(' ')}\n${stdout}${stderr}${error?.message ?? ''}`;
}
