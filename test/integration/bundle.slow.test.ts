/**
 * Checks that programs run when bundled into one file, even as CommonJS, where modules don't have a
 * URL.
 */
import { spawnSync } from 'node:child_process';
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { buildSync } from 'esbuild';
import { expect, test } from 'vitest';
import { freshDirectory } from '#support/servers/daemon.ts';
import { locate } from '../../scripts/packages.mjs';

const PROGRAM = `
  import { connect } from ${JSON.stringify(new URL('../../packages/holdfast/src/index.ts', import.meta.url).pathname)};
  connect('./locks').then(async (locks) => {
    await locks.withLock('a', async ({ token }) => console.log('held', String(token)));
    await locks.close();
  });`;

const FORMATS = ['esm', 'cjs'] as const;

/** Bundles a program into the directory. Returns a function that runs it. */
function bundled(directory: string, format: (typeof FORMATS)[number], contents: string) {
  const outfile = join(directory, format === 'esm' ? 'program.mjs' : 'program.cjs');
  buildSync({
    bundle: true,
    format,
    minify: true,
    outfile,
    platform: 'node',
    target: 'node26',
    logLevel: 'error',
    stdin: { contents, resolveDir: directory, loader: 'ts' },
  });
  return (runtime = process.execPath, ...args: string[]) =>
    spawnSync(runtime, [...args, outfile], { cwd: directory, encoding: 'utf8' });
}

test.each(FORMATS)('a bundle of format %s takes a lock in a directory', (format) => {
  const run = bundled(freshDirectory('bundle'), format, PROGRAM)();
  expect(run.stderr).toBe('');
  expect(run.stdout).toMatch(/^held \d+\n$/);
});

test("a minified bundle loads `pg` from its own directory, or says that it's missing", () => {
  const directory = freshDirectory('bundle');
  const open = JSON.stringify(
    join(import.meta.dirname, '../../packages/holdfast/src/postgres/driver.ts'),
  );
  const program = `import { loadPg } from ${open};
    console.log(await loadPg().then(({ Pool }) => typeof Pool, String));`;
  const run = bundled(directory, 'esm', program);
  expect(run().stdout).toContain('npm install pg');
  symlinkSync(join(import.meta.dirname, '../../node_modules'), join(directory, 'node_modules'));
  expect(run().stdout).toBe('function\n');
});

test.skipIf(!locate('deno'))(
  'Deno and Node.js can take turns using the same directory',
  () => {
    const run = bundled(freshDirectory('bundle'), 'esm', PROGRAM);
    const runDeno = () => run(locate('deno')!, 'run', '--quiet', '--allow-all');
    let last = 0;
    for (const { stdout, stderr } of [run(), runDeno(), runDeno(), run()]) {
      expect(stderr).toBe('');
      const token = Number(stdout.replace('held', ''));
      expect(token).toBeGreaterThan(last);
      last = token;
    }
  },
  120_000,
);
