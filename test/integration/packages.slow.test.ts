/** Installs the packed library alone, and together with each optional package. */

import { spawn, spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buildSync } from 'esbuild';
import { beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { installPacked } from '../../scripts/packed.mjs';
import { BYZANTINE, ETCD } from '../../scripts/workspaces.mjs';
import { freePortRange, freshDirectory } from '../support/servers/daemon.ts';
import { serving } from '../support/servers/holdfast.ts';

function node(cwd: string, ...args: string[]) {
  return spawnSync(process.execPath, args, { cwd, encoding: 'utf8', timeout: 50_000 });
}

describe('the library alone', () => {
  const project = freshDirectory('library');
  const holdfast = (line: string) =>
    node(project, 'node_modules/.bin/holdfast', ...line.split(' '));
  beforeAll(() => installPacked(project));

  test.each([
    ['server run --listen 0', '@holdfast/etcd'],
    ['server user add ann', '@holdfast/etcd'],
    ['witness trial ./trial', '@holdfast/byzantine'],
    ['ls --url etcd://127.0.0.1:1', '@holdfast/etcd'],
    ['store backup saved --from etcd://127.0.0.1:1', '@holdfast/etcd'],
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

  test('it has the console once, and no HTTP/2 or threshold signatures', () => {
    const texts = readdirSync(join(project, 'node_modules/holdfast'), {
      recursive: true,
      withFileTypes: true,
    })
      .filter((entry) => entry.isFile() && !entry.name.endsWith('.md'))
      .map(({ parentPath, name }) => readFileSync(join(parentPath, name), 'utf8'));
    expect(texts.filter((text) => text.includes('?asset=console.js'))).toHaveLength(1);
    expect(texts.filter((text) => /HpackDecoder|bls12-381/.test(text))).toHaveLength(0);
  });
});

test('with the etcd package, a program and its bundle reach a server, unless the versions differ', async () => {
  const project = freshDirectory('both');
  await installPacked(project, ['@holdfast/etcd']);
  const server = await serving(['--store', 'memory:']);
  onTestFinished(() => void server.child.kill('SIGKILL'));
  const contents = `import { connect } from 'holdfast';
    const locks = await connect('etcd://127.0.0.1:${server.port}');
    await locks.withLock('a', () => console.log('held'));
    await locks.close();`;
  const held = { stdout: 'held\n', stderr: '', status: 0 };
  expect(node(project, '--input-type=module', '-e', contents)).toMatchObject(held);

  const outfile = join(project, 'program.mjs');
  buildSync({
    stdin: { contents, resolveDir: project },
    outfile,
    bundle: true,
    format: 'esm',
    platform: 'node',
    logLevel: 'error',
  });
  expect(node(project, outfile)).toMatchObject(held);

  const entry = join(project, 'node_modules/@holdfast/etcd/dist/index.js');
  writeFileSync(entry, readFileSync(entry, 'utf8').replace(ETCD.manifest.version, '0.9.0'));
  expect(node(project, outfile).stderr).toContain(
    "@holdfast/etcd 0.9.0 doesn't work with holdfast",
  );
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
