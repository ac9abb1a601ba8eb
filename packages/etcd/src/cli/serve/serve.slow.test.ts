import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { freePort, installed } from '../../../../../test/support/servers/daemon.ts';
import * as processes from '../../../../../test/support/servers/holdfast.ts';
import { text, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { WatchRecorder } from '../../../test/kv/watch-recorder.ts';
import { openKv } from '../../kv/open.ts';
import { KVService, MaintenanceService, WatchService } from '../../wire/messages/methods.ts';
import { GrpcClient } from '../../wire/net/client/grpc-client.ts';

let directory: string;
const children: ChildProcess[] = [];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-serve-'));
});

afterEach(() => {
  for (const child of children.splice(0)) {
    child.kill('SIGKILL');
  }
  rmSync(directory, { recursive: true, force: true });
});

function holdfast(...args: readonly string[]): processes.Run {
  const run = processes.holdfast(args);
  children.push(run.child);
  return run;
}

async function serving(...args: readonly string[]): Promise<processes.Serving> {
  const run = await processes.serving(['--store', `file:${directory}/data`, ...args]);
  children.push(run.child);
  return run;
}

/** Runs a command on a terminal, and sends Ctrl-C when its output matches `until`. */
async function onTerminal(command: readonly string[], until: RegExp): Promise<string> {
  const child = spawn('script', ['-qefc', command.join(' '), '/dev/null'], {
    stdio: ['pipe', 'pipe', 'ignore'],
  });
  children.push(child);
  let output = '';
  for await (const part of child.stdout.setEncoding('utf8')) {
    const isDone = until.test(output);
    output += part;
    if (!isDone && until.test(output)) child.stdin.write('\x03');
  }
  return output;
}

describe('holdfast server run', () => {
  test.each([
    ['off', '--insecure'],
    ['maybe', 'The environment variable for --insecure must be true or false, but got maybe.'],
  ])('HOLDFAST_INSECURE=%s does not open the server to other machines', async (value, message) => {
    vi.stubEnv('HOLDFAST_INSECURE', value);
    // An address for documentation, on which no server can listen.
    const run = holdfast('server', 'run', '--store', 'memory:', '--listen', '192.0.2.1:0');
    vi.unstubAllEnvs();
    expect(await run.ended).not.toBe(0);
    expect(run.stderr()).toContain(message);
  });

  test.skipIf(!installed('script'))('shows the address of the console on a terminal', async () => {
    const command = [process.execPath, processes.MAIN, 'server', 'run'];
    const options = ['--store', 'memory:', '--listen', '0'];
    const output = await onTerminal([...command, ...options], /Access control is off/);
    expect(output).toMatch(/console {3}http:\/\/127\.0\.0\.1:\d+\/console\//);
    const quiet = await serving();
    expect(quiet.stderr()).not.toContain('/console/');
  });

  test('refuses a directory that another server uses, and names its process', async () => {
    const { child } = await serving();
    const second = holdfast('server', 'run', '--store', `file:${directory}/data`, '--listen', '0');
    expect(await second.ended).not.toBe(0);
    expect(second.stderr()).toContain(`in use by process ${child.pid}`);
  });

  test('refuses PostgreSQL with advice', async () => {
    const run = holdfast('server', 'run', '--store', 'postgres://db/shop');
    expect([await run.ended, run.stderr()]).toEqual([
      64,
      expect.stringContaining('holdfast console'),
    ]);
  });

  test('drains at SIGTERM: watches end with a reason, data is kept, and the exit code is 0', async () => {
    const run = await serving();
    const client = new GrpcClient({ port: run.port });
    await client.unary(KVService.Put, { key: utf8('a'), value: utf8('kept') });
    const watch = client.stream(WatchService.Watch);
    watch.send({ createRequest: { key: utf8('a') } });
    const answers = watch.responses()[Symbol.asyncIterator]();
    await answers.next();
    run.child.kill('SIGTERM');
    const end = await answers.next().then(
      (step) => step,
      (error: { message: string }) => error.message,
    );
    expect(end).toBe('etcdserver: server stopped');
    client.destroy();
    expect(await run.ended).toBe(0);
    expect(run.stderr()).toContain('"stopped"');
    const again = await serving();
    const reader = new GrpcClient({ port: again.port });
    expect((await reader.unary(KVService.Range, { key: utf8('a') })).count).toBe(1);
    reader.destroy();
  });

  test('exits on SIGTERM while a lock is held through the JSON gateway', async () => {
    const run = await serving();
    const body = JSON.stringify({ name: btoa('job') });
    const url = `http://127.0.0.1:${run.port}/v3/lock/lock`;
    expect((await fetch(url, { method: 'POST', body })).status).toBe(200);
    run.child.kill('SIGTERM');
    expect(await run.ended).toBe(0);
    // The timeout of the test is below the 60 seconds for which the lock lasts.
  }, 40_000);

  test('with --drain-delay, reports after SIGTERM that it is not ready, and continues to serve', async () => {
    const run = await serving('--drain-delay', '2s');
    const client = new GrpcClient({ port: run.port });
    const status = async (): Promise<number> =>
      (await fetch(`http://127.0.0.1:${run.port}/readyz`)).status;
    expect(await status()).toBe(200);
    run.child.kill('SIGTERM');
    while ((await status()) === 200) await new Promise((resolve) => setTimeout(resolve, 10));
    await client.unary(KVService.Put, { key: utf8('a') });
    client.destroy();
    expect(await run.ended).toBe(0);
  });

  test('a watch continues after restarts of the server, and neither loses nor repeats an event', async () => {
    const port = await freePort();
    const again = (): Promise<processes.Serving> => serving('--listen', String(port));
    let run = await again();
    const client = await openKv(`etcd://127.0.0.1:${port}`);
    const follower = new WatchRecorder(
      client.watch({ key: utf8('k') }),
      { key: utf8('k') },
      60_000,
    );
    await follower.created();
    const written: string[] = [];
    const write = async (): Promise<void> => {
      const value = String(written.length);
      await client.txn({ success: [{ type: 'put', key: utf8('k'), value: utf8(value) }] });
      written.push(value);
    };
    for (let restart = 0; restart < 3; restart++) {
      for (let i = 0; i < 10; i++) await write();
      run.child.kill('SIGTERM');
      expect(await run.ended).toBe(0);
      run = await again();
    }
    await write();
    await follower.take(written.length);
    expect(follower.events.map(({ kv }) => text(kv.value))).toEqual(written);
    await client.close();
  });

  test('reports a port that is in use, and says what to do', async () => {
    const other = createServer().listen(0, '127.0.0.1');
    await once(other, 'listening');
    const { port } = other.address() as AddressInfo;
    const run = holdfast('server', 'run', '--store', 'memory:', '--listen', String(port));
    expect(await run.ended).toBe(69);
    expect(run.stderr()).toContain(`127.0.0.1:${port} is in use by another program`);
    other.close();
  });

  test('refuses a public address without --insecure', async () => {
    const run = holdfast('server', 'run', '--store', 'memory:', '--listen', '0.0.0.0:0');
    expect(await run.ended).toBe(64);
    expect(run.stderr()).toContain('--insecure');
  });

  test('applies the limits of the store', async () => {
    const run = await serving(
      ...['--request-bytes', '100000', '--transaction-operations', '2'],
      ...['--quota-bytes', '1000000', '--retain-revisions', '3'],
    );
    const client = new GrpcClient({ port: run.port });
    const put = (bytes: number, key = 'a'): Promise<unknown> =>
      client.unary(KVService.Put, { key: utf8(key), value: new Uint8Array(bytes) });
    await expect(put(100_001)).rejects.toThrow('request is too large');
    const success = ['x', 'y', 'z'].map((key) => ({ requestPut: { key: utf8(key) } }));
    await expect(client.unary(KVService.Txn, { success })).rejects.toThrow('too many operations');
    for (let i = 0; i < 20; i++) await put(1);
    const status = await client.unary(MaintenanceService.Status, {});
    expect(status).toMatchObject({ dbSizeQuota: 1_000_000, storageVersion: '3.5.0' });
    const old = client.unary(KVService.Range, { key: utf8('a'), revision: 1 });
    await expect(old).rejects.toThrow('has been compacted');
    // Old revisions are removed before the store counts as full.
    for (let i = 0; i < 30; i++) await put(90_000);
    const filling = async (): Promise<void> => {
      for (let i = 0; i < 30; i++) await put(90_000, `key-${i}`);
    };
    await expect(filling()).rejects.toThrow('database space exceeded');
    client.destroy();
  });

  test('sends an idle watch a progress notification at every --progress-interval', async () => {
    const run = await serving('--progress-interval', '300ms');
    const client = new GrpcClient({ port: run.port });
    onTestFinished(() => client.destroy());
    const startMs = performance.now();
    const watch = client.stream(WatchService.Watch);
    watch.send({ createRequest: { key: utf8('idle'), progressNotify: true } });
    const responses = watch.responses()[Symbol.asyncIterator]();
    expect((await responses.next()).value.created).toBe(true);
    for (let i = 0; i < 5; i++)
      expect((await responses.next()).value).toMatchObject({ created: false, events: [] });
    // The first notification can come at any point in an interval. With the default, the test would time out.
    expect(performance.now() - startMs).toBeGreaterThan(3 * 300);
  });

  test.each([
    ['memory:', '5', 'a number with a unit'],
    ['memory:', 'soon', 'a number with a unit'],
    ['memory:', '0s', 'at least 100ms'],
    ['memory:', '1ms', 'at least 100ms'],
    ['etcd://127.0.0.1:1', '5s', 'Configure this setting in etcd instead'],
  ])('with --store %s, rejects --progress-interval %s', async (store, value, advice) => {
    const run = holdfast(
      'server',
      'run',
      '--store',
      store,
      '--listen',
      '0',
      '--progress-interval',
      value,
    );
    expect(await run.ended).toBe(64);
    expect(run.stderr()).toMatch(new RegExp(`--progress-interval.*${advice}`));
  });

  test('applies the limits of connections and client memory', async () => {
    const run = await serving(
      ...['--max-connections-per-address', '2', '--client-memory', '400000'],
    );
    const client = new GrpcClient({ port: run.port });
    const put = (bytes: number): Promise<unknown> =>
      client.unary(KVService.Put, { key: utf8('a'), value: new Uint8Array(bytes) });
    await put(100_000);
    await expect(put(350_000)).rejects.toMatchObject({ code: 'resource-exhausted' });
    const sockets = [1, 2].map(() => connect(run.port, '127.0.0.1'));
    for (const socket of sockets) socket.on('error', () => {});
    // The older of two silent connections makes room for the newer.
    await once(sockets[0]!, 'close');
    expect(sockets[1]!.closed).toBe(false);
    for (const socket of sockets) socket.destroy();
    client.destroy();
  });

  test.each([
    [
      ['--store', 'etcd://127.0.0.1:1', '--quota-bytes', '5'],
      "--quota-bytes can't be used when --store points to etcd",
    ],
    [['--store', 'memory:', '--request-bytes', '0'], "'0' is invalid. Expected a whole number"],
    [['--store', 'memory:', '--retain-revisions', 'all'], "'all' is invalid. Expected a whole"],
  ])('refuses %j', async (options, words) => {
    const run = holdfast('server', 'run', '--listen', '0', ...options);
    expect(await run.ended).toBe(64);
    expect(run.stderr()).toContain(words);
  });

  test('refuses a certificate without a key, and an unknown option', async () => {
    const [half, unknown] = [
      holdfast('server', 'run', '--store', 'memory:', '--cert', processes.MAIN),
      holdfast('server', 'run', '--no-such-option'),
    ];
    expect(await half.ended).toBe(64);
    expect(half.stderr()).toContain('--cert has no effect without --key');
    expect(await unknown.ended).toBe(64);
  });
});
