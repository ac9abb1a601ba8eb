/**
 * Checks that the client never keeps a process alive. By itself, grpc-js would, so these tests fail
 * if an update breaks one of the hooks in `sockets.ts`.
 */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { type Etcd, etcdUrl, startEtcd } from '#support/servers/etcd.ts';
import { SOURCE_FLAGS } from '../../../../../scripts/source.mjs';

/** Runs a program with a connected client called `locks`. Rejects if it doesn't exit by itself. */
async function runToExit(url: string, body: string): Promise<string> {
  const program = `
    import { connect } from 'holdfast';
    const locks = await connect(${JSON.stringify(url)}, { log() {} });
    ${body}
    console.log('finished');`;
  const args = [...SOURCE_FLAGS, '--input-type=module', '--eval', program];
  return (await promisify(execFile)(process.execPath, args, { timeout: 45_000 })).stdout;
}

/** Returns a port where connection attempts hang, as they do when a machine is powered off. */
async function openBlackHole(): Promise<number> {
  const program = `
    const server = net.createServer().listen({ port: 0, host: '127.0.0.1', backlog: 1 }, () => {
      fs.writeSync(1, String(server.address().port));
      process.kill(process.pid, 'SIGSTOP');
    });`;
  const server = spawn(process.execPath, ['--eval', program]);
  onTestFinished(() => void server.kill('SIGKILL'));
  const port = Number(String((await once(server.stdout, 'data'))[0]));
  // Linux accepts one connection more than the backlog, and then ignores further attempts.
  for (let i = 0; i < 2; i++) {
    const socket = connect(port, '127.0.0.1').on('error', () => {});
    onTestFinished(() => void socket.destroy());
    await once(socket, 'connect');
  }
  return port;
}

describe.skipIf(!installed('etcd') || process.platform !== 'linux')('a process exits', () => {
  let etcd: Etcd;

  beforeAll(async () => {
    etcd = await startEtcd();
  });

  afterAll(() => etcd?.stop());

  test('while its client holds a lock and has a watch open', async () => {
    const body = `await locks.acquire('held'); await locks.view('watched/').ready();`;
    expect(await runToExit(etcdUrl(etcd), body)).toBe('finished\n');
  });

  test.each([
    ['without closing its client', ''],
    ['after closing its client', 'await locks.close();'],
  ])('%s, although a connection attempt never completed', async (_, close) => {
    const url = `etcd://127.0.0.1:${await openBlackHole()},127.0.0.1:${etcd.port}`;
    expect(await runToExit(url, `await locks.withLock('a', () => {}); ${close}`)).toBe(
      'finished\n',
    );
  });

  test('after closing its client, although grpc-js had scheduled a reconnect', async () => {
    // This member drops its first connection, and would keep any later one open.
    const member = createServer().once('connection', (socket) => socket.destroy());
    onTestFinished(() => void member.close());
    await once(member.listen(0, '127.0.0.1'), 'listening');
    const url = `etcd://127.0.0.1:${(member.address() as AddressInfo).port},127.0.0.1:${etcd.port}`;
    const body = 'await locks.close(); await new Promise((resolve) => setTimeout(resolve, 2_000));';
    expect(await runToExit(url, body)).toBe('finished\n');
  });

  test('while its client is trying to resume a watch on a cluster that is down', async () => {
    await using doomed = await startEtcd();
    const body = `
      await locks.view('watched/').ready();
      process.kill(${doomed.pid}, 'SIGKILL');
      await new Promise((resolve) => setTimeout(resolve, 500));`;
    expect(await runToExit(etcdUrl(doomed), body)).toBe('finished\n');
  });
});
