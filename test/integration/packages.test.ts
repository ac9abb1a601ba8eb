/** Installs the packed library alone, and together with the etcd package. */
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { buildSync } from 'esbuild';
import { beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { installPacked } from '../../scripts/packed.mjs';
import { freshDirectory } from '../support/servers/daemon.ts';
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
    ['serve --listen 0', '@holdfast/etcd'],
    ['user add ann', '@holdfast/etcd'],
    ['ls --url etcd://127.0.0.1:1', '@holdfast/etcd'],
    ['backup saved --from etcd://127.0.0.1:1', '@holdfast/etcd'],
    [
      'guard http --upstream http://127.0.0.1:1 --marks ./marks --metrics 127.0.0.1:0',
      'prom-client',
    ],
  ])('`holdfast %s` says to install %s', (line, name) => {
    const { status, stderr } = holdfast(line);
    expect(stderr).toContain(`npm install ${name}`);
    expect(status).toBeGreaterThan(1);
  });

  test('help, completion and the commands for a directory need no other package', () => {
    for (const line of [
      '--help',
      'completion bash',
      'put k v --url ./a',
      'backup saved --from ./a',
      'restore saved ./b',
      'verify ./b',
      'copy ./b ./c',
      'cron ls --url ./c',
    ]) {
      expect(holdfast(line), line).toMatchObject({ status: 0, stderr: '' });
    }
  });

  test('it has the console once, and no HTTP/2', () => {
    const texts = readdirSync(join(project, 'node_modules/holdfast'), {
      recursive: true,
      withFileTypes: true,
    })
      .filter((entry) => entry.isFile() && !entry.name.endsWith('.md'))
      .map(({ parentPath, name }) => readFileSync(join(parentPath, name), 'utf8'));
    expect(texts.filter((text) => text.includes('?asset=console.js'))).toHaveLength(1);
    expect(texts.filter((text) => text.includes('HpackDecoder'))).toHaveLength(0);
  });
});

test('with both packages, a program reaches a server by its URL, and a bundle by `openEtcd`', async () => {
  const [project, elsewhere] = [freshDirectory('both'), freshDirectory('bundle')];
  await installPacked(project, ['@holdfast/etcd']);
  const server = await serving(['--store', 'memory:']);
  onTestFinished(() => void server.child.kill('SIGKILL'));
  const url = `'etcd://127.0.0.1:${server.port}'`;
  const program = (target: string): string => `import { connect } from 'holdfast';
    const hf = await connect(${target});
    await hf.lock('a').run(() => console.log('held'));
    await hf.close();`;
  const held = { stdout: 'held\n', stderr: '', status: 0 };
  expect(node(project, '--input-type=module', '-e', program(url))).toMatchObject(held);

  const contents = `import { openEtcd } from '@holdfast/etcd'; ${program(`await openEtcd(${url})`)}`;
  const outfile = join(elsewhere, 'program.mjs');
  buildSync({
    stdin: { contents, resolveDir: project },
    outfile,
    bundle: true,
    format: 'esm',
    platform: 'node',
    logLevel: 'error',
  });
  expect(node(elsewhere, outfile)).toMatchObject(held);
});
