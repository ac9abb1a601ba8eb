/** Installs the packed library alone, and together with each optional package. */

import { spawn, spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buildSync } from 'esbuild';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { freePortRange, freshDirectory, installed } from '#support/servers/daemon.ts';
import { type Etcd, startEtcd } from '#support/servers/etcd.ts';
import { installPacked } from '../../scripts/packed.mjs';
import { BYZANTINE, ETCD } from '../../scripts/workspaces.mjs';

function node(cwd: string, ...args: string[]) {
  return spawnSync(process.execPath, args, { cwd, encoding: 'utf8', timeout: 50_000 });
}

describe('the library alone', () => {
  const project = freshDirectory('library');
  const holdfast = (line: string) =>
    node(project, 'node_modules/.bin/holdfast', ...line.split(' '));
  beforeAll(() => installPacked(project));

  test.each([
    ['witness trial ./trial', '/path/to/holdfast-byzantine-'],
    ['ls --url etcd://127.0.0.1:1', '/path/to/holdfast-etcd-'],
    ['store copy etcd://127.0.0.1:1 ./copy', '/path/to/holdfast-etcd-'],
    [
      'guard http --upstream http://127.0.0.1:1 --marks ./marks --metrics 127.0.0.1:0',
      'prom-client',
    ],
  ])('`holdfast %s` says to install %s', (line, name) => {
    const { status, stderr } = holdfast(line);
    expect(stderr).toContain(`npm install ${name}`);
    expect(status).toBeGreaterThan(1);
  });

  test('help, completion, and directory commands work without any other package', () => {
    for (const line of [
      '--help',
      'completion bash',
      'kv put k v --url ./a',
      'store backup saved --from ./a',
      'store restore saved ./b',
      'store verify ./b',
      'store copy ./b ./c',
      'cron ls --url ./c',
    ]) {
      expect(holdfast(line), line).toMatchObject({ status: 0, stderr: '' });
    }
  });

  test('includes only one copy of the console, and no etcd client or threshold signatures', () => {
    const texts = readdirSync(join(project, 'node_modules/holdfast'), {
      recursive: true,
      withFileTypes: true,
    })
      .filter((entry) => entry.isFile() && !entry.name.endsWith('.md'))
      .map(({ parentPath, name }) => readFileSync(join(parentPath, name), 'utf8'));
    expect(texts.filter((text) => text.includes('?asset=console.js'))).toHaveLength(1);
    expect(texts.filter((text) => /etcdserverpb|bls12-381/.test(text))).toHaveLength(0);
  });
});

describe.skipIf(!installed('etcd'))('with the etcd package', () => {
  /** In an ESM bundle, the gRPC library's CommonJS code needs a `require` function. */
  const REQUIRE_BANNER =
    "import { createRequire as createBundleRequire } from 'node:module'; const require = createBundleRequire(import.meta.url);";
  const HELD = { stdout: 'held\n', stderr: '', status: 0 };
  const project = freshDirectory('both');
  let etcd: Etcd;
  beforeAll(async () => {
    await installPacked(project, ['@holdfast/etcd']);
    etcd = await startEtcd();
  });
  afterAll(() => etcd?.stop());

  function program(format: 'esm' | 'cjs'): string {
    const header =
      format === 'esm'
        ? "import { connect } from 'holdfast';"
        : "const { connect } = require('holdfast');";
    return `${header}
      connect('etcd://127.0.0.1:${etcd.port}').then(async (locks) => {
        await locks.withLock('a', () => console.log('held'));
        await locks.close();
      });`;
  }

  function bundle(
    format: 'esm' | 'cjs',
    contents: string,
    { folder = project, banner = '' } = {},
  ): string {
    const outfile = join(folder, format === 'esm' ? 'bundle.mjs' : 'bundle.cjs');
    buildSync({
      stdin: { contents, resolveDir: project },
      outfile,
      bundle: true,
      format,
      platform: 'node',
      banner: { js: banner },
      logLevel: 'error',
    });
    return outfile;
  }

  test.each([
    ['esm', 'module'],
    ['cjs', 'commonjs'],
  ] as const)('a program acquires a lock on etcd (%s)', (format, type) => {
    expect(node(project, `--input-type=${type}`, '-e', program(format))).toMatchObject(HELD);
  });

  test.each(['esm', 'cjs'] as const)(
    "a bundle loads the package from the project's node_modules (%s)",
    (format) => {
      expect(node(project, bundle(format, program(format)))).toMatchObject(HELD);
    },
  );

  test.each(['esm', 'cjs'] as const)(
    'a bundle that includes the package runs without node_modules (%s)',
    (format) => {
      const contents = `import { connect } from 'holdfast';
        import { open } from '@holdfast/etcd';
        open('etcd://127.0.0.1:${etcd.port}').then(async (backend) => {
          const locks = await connect(backend);
          await locks.withLock('a', () => console.log('held'));
          await locks.close();
          await backend.close();
        });`;
      const elsewhere = freshDirectory('bundle');
      const banner = format === 'esm' ? REQUIRE_BANNER : '';
      expect(
        node(elsewhere, bundle(format, contents, { folder: elsewhere, banner })),
      ).toMatchObject(HELD);
    },
  );

  test("rejects a version that doesn't match the library's", () => {
    const entry = join(project, 'node_modules/@holdfast/etcd/dist/index.js');
    const original = readFileSync(entry, 'utf8');
    onTestFinished(() => writeFileSync(entry, original));
    writeFileSync(entry, original.replace(ETCD.manifest.version, '0.9.0'));
    expect(node(project, '--input-type=module', '-e', program('esm')).stderr).toContain(
      "@holdfast/etcd 0.9.0 doesn't work with holdfast",
    );
  });
});

describe('with the byzantine package', () => {
  const project = freshDirectory('byzantine');
  const dist = join(project, 'node_modules/@holdfast/byzantine/dist');
  beforeAll(() => installPacked(project, ['@holdfast/byzantine']));

  test("its types don't load the library's internals, which need optional peers", () => {
    const types = readdirSync(dist, { recursive: true, encoding: 'utf8' })
      .filter((name) => name.endsWith('.d.ts'))
      .map((name) => readFileSync(join(dist, name), 'utf8'))
      .join('');
    expect(types).toContain('openWitnesses');
    expect(types).not.toContain('holdfast/internal');
  });

  test('the CLI runs witnesses that certify a lock, unless the versions differ', async () => {
    const cli = (line: string) => ['node_modules/.bin/holdfast', ...line.split(' ')];
    const port = await freePortRange(4);
    expect(node(project, ...cli(`witness trial t --port ${port}`))).toMatchObject({ status: 0 });
    const run = cli('witness run t/w1 t/w2 t/w3 t/w4 --policy t/witnesses.policy');
    const witnesses = spawn(process.execPath, run, { cwd: project, stdio: 'ignore' });
    onTestFinished(() => void witnesses.kill('SIGKILL'));
    const contents = `import { openWitnesses } from '@holdfast/byzantine';
      import { connect } from 'holdfast';
      const locks = await connect('./locks', { log: () => {} });
      const witnesses = await openWitnesses('t/witnesses.policy', { key: 't/alice.key' });
      await locks.withLock('a', (grant) => console.log(grant.toJSON().backendId), { witnesses });
      await locks.close();`;
    const program = ['--input-type=module', '-e', contents];
    expect(node(project, ...program)).toMatchObject({
      stdout: expect.stringMatching(/^witnesses-trial-/),
      stderr: '',
      status: 0,
    });

    const entry = join(dist, 'index.js');
    writeFileSync(entry, readFileSync(entry, 'utf8').replace(BYZANTINE.manifest.version, '0.9.0'));
    for (const args of [program, cli('witness trial other')]) {
      expect(node(project, ...args).stderr).toContain("@holdfast/byzantine 0.9.0 doesn't work");
    }
  });
});
