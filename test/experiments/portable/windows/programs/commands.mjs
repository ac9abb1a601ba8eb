/**
 * `commands.mjs CASE`: tests the `holdfast` CLI. A control case passes if the expected failure
 * happens.
 */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { dirname, join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const [, , name] = process.argv;
const { bin } = JSON.parse(readFileSync('node_modules/holdfast/package.json', 'utf8'));
const MAIN = resolve('node_modules/holdfast', bin.holdfast);
const RUN = ['run', 'job', '--url', './locks', '--'];
const holdfast = (...args) => spawnSync(process.execPath, [MAIN, ...args], { encoding: 'utf8' });

const PLAIN = ['a', '', 'a b', ' a ', '--x=1,2;3', "it's", 'C:\\a\\', 'C:\\a b\\c', '*', 'é日本'];
const INJECTION = '"&echo x>injected&"';
const HOSTILE = [
  INJECTION,
  'a&echo',
  'a) mkdir injected',
  'a|b',
  '>injected',
  '%OS%',
  '!OS!',
  'a^b',
  'a\nb',
  'a b\\',
];
const PRINT = '.\\my tools (x86)\\print';

mkdirSync(join(name, dirname(PRINT)), { recursive: true });
process.chdir(name);
writeFileSync('print.cjs', 'console.log(JSON.stringify(process.argv.slice(2)))');
writeFileSync(`${PRINT}.cmd`, '@node print.cjs %*\r\n');
writeFileSync('work.cjs', "require('net').connect(process.env.PORT, '127.0.0.1').resume()");
const scripts = { work: 'node work.cjs', token: 'node -p process.env.HOLDFAST_TOKEN' };
writeFileSync('package.json', JSON.stringify({ scripts }));

/**
 * Starts `npm run work`. Its innermost process keeps a connection open, so we can tell when it
 * dies.
 */
async function startWork(
  start = () => spawn(process.execPath, [MAIN, ...RUN, 'npm', 'run', 'work']),
) {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  process.env.PORT = server.address().port;
  const runner = start();
  const exit = once(runner, 'exit');
  const [work] = await Promise.race([
    once(server, 'connection'),
    exit.then(() => assert.fail('the work did not start')),
  ]);
  work.on('error', () => {}).resume();
  return { runner, exit, work };
}

const CASES = {
  npm() {
    writeFileSync('npm.cmd', '@echo shadowed\r\n');
    assert.match(holdfast(...RUN, 'npm', 'run', '--silent', 'token').stdout, /^\d+\s*$/);
    const npm = join(dirname(process.execPath), 'npm');
    assert.match(holdfast(...RUN, npm, '--version').stdout, /^\d+\.\d+/);
    writeFileSync('fail.bat', '@exit /b 7\r\n');
    assert.equal(holdfast(...RUN, '.\\fail').status, 7);
    assert.equal(holdfast(...RUN, 'fail').status, 127);
  },

  arguments() {
    for (const arg of HOSTILE) assert.equal(holdfast(...RUN, PRINT, arg).status, 64, arg);
    assert.ok(!existsSync('injected') && !existsSync('locks'));
    assert.deepEqual(JSON.parse(holdfast(...RUN, PRINT, ...PLAIN).stdout), PLAIN);
    assert.deepEqual(JSON.parse(holdfast(...RUN, 'node', 'print.cjs', ...HOSTILE).stdout), HOSTILE);
  },

  'quotes-alone'() {
    spawnSync(`"${PRINT}.cmd" "${INJECTION}"`, { shell: true });
    assert.ok(existsSync('injected'));
  },

  async 'killed-runner'() {
    const { runner, work } = await startWork();
    runner.kill('SIGKILL');
    const { connect } = await import('holdfast');
    await (await connect('./locks')).withLock('job', () => assert.ok(work.destroyed));
  },

  async 'lost-lock'() {
    const { exit, work } = await startWork();
    const broken = holdfast('lock', 'break', 'job', '--reason', 'test', '--url', './locks');
    assert.equal(broken.status, 0, broken.stderr);
    assert.equal((await exit)[0], 79);
    while (!work.destroyed) await sleep(10);
  },

  async 'kill-alone'() {
    const { runner, exit, work } = await startWork(() => spawn('npm run work', { shell: true }));
    runner.kill('SIGKILL');
    await exit;
    await sleep(2_000);
    assert.ok(!work.destroyed);
  },

  unsupported() {
    for (const args of [
      ['lead', 'job', '--address', '10.0.0.1/24 dev eth0'],
      ['guard', 'device', '--device', 'COM1', '--marks', 'marks', '--listen', '127.0.0.1:0'],
      ['ls', '--url', 'etcd+unix:/socket'],
    ]) {
      const { status, stderr } = holdfast(...args);
      assert.match(stderr, /Linux|Windows/);
      assert.equal(status, 69, stderr);
    }
  },
};

await CASES[name]();
process.exit();
