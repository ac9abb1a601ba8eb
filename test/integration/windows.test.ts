/**
 * Tests Windows-specific code on Linux by emulating Windows behavior. `prove windows` runs the same
 * code under Wine.
 */
import { fork, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { expect, onTestFinished, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { bundled } from '../../scripts/bundled.ts';

const MAIN = 'packages/holdfast/src/cli/main.ts';
/**
 * Emulates Windows file rules within one process: there are no symbolic links, open files can't be
 * replaced, and files can be opened exclusively.
 */
const RULES = `
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
Object.defineProperty(process, 'platform', { value: 'win32' });
const { openSync, renameSync } = fs;
const fail = (code) => { throw Object.assign(new Error(code), { code }); };
// Another thread may close a file while this one reads the list.
const pathOf = (fd) => { try { return fs.readlinkSync('/proc/self/fd/' + fd); } catch {} };
const isOpen = (path) => fs.readdirSync('/proc/self/fd').some((fd) => pathOf(fd) === path);
fs.symlinkSync = () => fail('EPERM');
fs.renameSync = (from, to) => (isOpen(to) ? fail('EPERM') : renameSync(from, to));
fs.openSync = (path, flags, mode) => (flags & 0x10000000 && isOpen(path) ? fail('EBUSY') : openSync(path, flags, mode));
syncBuiltinESMExports();`;
const AS_WINDOWS = ['--import', `data:text/javascript,${encodeURIComponent(RULES)}`];

function node(cwd: string, ...args: string[]) {
  return spawnSync(process.execPath, [...AS_WINDOWS, ...args], {
    cwd,
    encoding: 'utf8',
    timeout: 60_000,
  });
}

/**
 * Runs statements with `locks` in scope, along with an `open` function that guards the `data`
 * folder.
 */
function runWithGuard(folder: string, statements: string): void {
  const program = `
    import assert from 'node:assert';
    import { connect } from '${bundled('packages/holdfast/src/index.ts')}';
    import { guardFiles } from '${bundled('packages/holdfast/src/guard/file/index.ts')}';
    const locks = await connect('memory:');
    const open = () => guardFiles('data', { locks, lock: 'data' });
    ${statements}`;
  expect(node(folder, '--input-type=module', '--eval', program)).toMatchObject({
    stderr: '',
    status: 0,
  });
}

test('two guards that share a folder can replace the high-water mark file while both have it open', () => {
  const folder = temporaryDirectory();
  runWithGuard(
    folder,
    `const guards = [await open(), await open()];
    const { fstatSync, openSync, statSync } = await import('node:fs');
    // The file stays open, so that no later one gets its inode.
    const before = fstatSync(openSync('data/.holdfast/marks/marks')).ino;
    const append = async (dir) => { for (let i = 0; i < 100; i++) await dir.append('l'.repeat(250), 'x'); };
    await locks.withLock('data', (grant) => Promise.all(guards.map((one) => one.withFence(grant, append))));
    assert.notEqual(statSync('data/.holdfast/marks/marks').ino, before);`,
  );
  expect(readFileSync(join(folder, 'data', 'l'.repeat(250)))).toHaveLength(200);
}, 90_000);

test('rejects names that Windows could resolve to a different file', () => {
  runWithGuard(
    temporaryDirectory(),
    `await (await open()).withLock('data', async (dir) => {
      for (const name of ['ab:c', 'a.', 'a ', 'a?', 'nul', 'COM1.txt', 'BALANC~1.JSO', 'HOLDFA~1']) {
        await assert.rejects(dir.write(name, ''), { code: 'invalid-argument' }, name);
      }
      for (const name of ['null', 'console.log', 'a b.c', 'notes~', 'version~1.json']) await dir.write(name, '');
    });`,
  );
}, 90_000);

test('the supervisor finds npm.cmd, and starts it in cmd.exe', async () => {
  const folder = temporaryDirectory();
  mkdirSync(join(folder, 'System32'));
  writeFileSync(join(folder, 'System32/cmd.exe'), '#!/bin/sh\necho "$@"\n', { mode: 0o755 });
  writeFileSync(join(folder, 'npm.cmd'), '');
  const env = { PATH: folder, SystemRoot: folder };
  const supervisor = fork(bundled(MAIN), ['supervise'], {
    env,
    execArgv: AS_WINDOWS,
    silent: true,
  });
  onTestFinished(() => void supervisor.kill('SIGKILL'));
  const output = text(supervisor.stdout!);
  supervisor.send({
    type: 'extend',
    atNs: String(process.hrtime.bigint() + 60n * 10n ** 9n),
    graceMs: 0,
  });
  supervisor.send({ type: 'start', command: ['npm', 'run', 'a b'], env });
  expect((await once(supervisor, 'message'))[0]).toMatchObject({ code: 0 });
  expect(await output).toBe(`/d /e:on /v:off /s /c ""${folder}/npm.cmd" run "a b""\n`);
}, 90_000);

test('`holdfast run` rejects an argument that a batch file might execute as a command', () => {
  const folder = temporaryDirectory();
  writeFileSync(join(folder, 'job.cmd'), '');
  const { status, stderr } = node(
    folder,
    bundled(MAIN),
    'run',
    'a',
    '--url',
    './locks',
    '--',
    './job',
    'a&b',
  );
  expect(stderr).toContain('may interpret the "&" in argument 1');
  expect(status).toBe(64);
  expect(existsSync(join(folder, 'locks'))).toBe(false);
}, 90_000);
