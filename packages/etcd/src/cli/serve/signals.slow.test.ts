/** Tests how the server process handles signals and a stalled log reader. */

import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { connect as connectTcp } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect as connectTls } from 'node:tls';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { bundled } from '../../../../../scripts/bundled.ts';
import { freePort, installed } from '../../../../../test/support/servers/daemon.ts';
import {
  holdfast,
  type Serving,
  serving,
  waitForOutput,
} from '../../../../../test/support/servers/holdfast.ts';
import { eventually, within } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { KVService } from '../../wire/messages/methods.ts';
import { GrpcClient } from '../../wire/net/client/grpc-client.ts';

let directory: string;
const children: ChildProcess[] = [];
const clients: GrpcClient[] = [];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-signals-'));
});

afterEach(() => {
  for (const client of clients.splice(0)) client.destroy();
  for (const child of children.splice(0)) child.kill('SIGKILL');
  rmSync(directory, { recursive: true, force: true });
});

async function started(...args: readonly string[]): Promise<Serving> {
  const run = await serving(['--store', 'memory:', ...args]);
  children.push(run.child);
  return run;
}

function clientOf(port: number): GrpcClient {
  const client = new GrpcClient({ port, deadlineMs: 30_000 });
  clients.push(client);
  return client;
}

/** A certificate for a name, and its key. */
function certificate(name: string): { cert: string; key: string } {
  const [cert, key] = [join(directory, `${name}.pem`), join(directory, `${name}.key`)];
  const made = spawnSync('openssl', [
    ...['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes'],
    ...['-days', '2', '-subj', `/CN=${name}`, '-out', cert, '-keyout', key],
  ]);
  if (made.status !== 0) throw new Error(made.stderr.toString());
  return { cert, key };
}

/** The common name of the certificate that the server uses for a new connection. */
async function servedCommonName(port: number): Promise<string> {
  const socket = connectTls({ port, host: '127.0.0.1', rejectUnauthorized: false });
  await once(socket, 'secureConnect');
  const { CN } = socket.getPeerCertificate().subject;
  socket.destroy();
  return String(CN);
}

describe('signals', () => {
  test('a second signal makes the process exit immediately, even while requests are running', async () => {
    const run = await started('--grace', '600s');
    const session = connectHttp2(`http://127.0.0.1:${run.port}`);
    session.on('error', () => {});
    // A request without an end delays the shutdown.
    const request = session.request({
      ':method': 'POST',
      ':path': KVService.Put.path,
      'content-type': 'application/grpc',
      te: 'trailers',
    });
    request.on('error', () => {});
    request.write(Buffer.from([0, 0, 0, 0, 9]));
    await clientOf(run.port).unary(KVService.Put, { key: utf8('a') });
    run.child.kill('SIGTERM');
    await waitForOutput(run, /"draining"/);
    expect(run.child.exitCode).toBeNull();
    run.child.kill('SIGINT');
    expect(await run.ended).toBe(1);
    expect(run.stderr()).not.toContain('"stopped"');
    session.destroy();
  });

  test('a client that never ends its request delays the stop by less than half of the default TTL', async () => {
    const run = await started();
    const socket = connectTcp(run.port, '127.0.0.1').on('error', () => {});
    const head = 'host: localhost\r\nexpect: 100-continue\r\ncontent-length: 9';
    socket.write(`POST /v3/kv/put HTTP/1.1\r\n${head}\r\n\r\n`);
    await once(socket, 'data');
    run.child.kill('SIGTERM');
    await waitForOutput(run, /"draining"/);
    await within(once(socket, 'close'), 'the end of the connection', 5_000);
    expect(await run.ended).toBe(0);
  });

  test('a repeated signal within a moment, as from Ctrl-C through a parent, counts once', async () => {
    const run = await started();
    await clientOf(run.port).unary(KVService.Put, { key: utf8('a') });
    run.child.kill('SIGINT');
    await waitForOutput(run, /"draining"/);
    run.child.kill('SIGINT');
    expect(await run.ended).toBe(0);
    expect(run.stderr()).toContain('"stopped"');
  });

  test.skipIf(!installed('openssl'))(
    'changed certificates are used without a restart, and an invalid file changes nothing',
    async () => {
      const [old, fresh] = [certificate('old.example'), certificate('new.example')];
      const run = await started('--cert', old.cert, '--key', old.key);
      expect(await servedCommonName(run.port)).toBe('old.example');
      writeFileSync(old.cert, 'no certificate');
      await waitForOutput(run, /"certificates not reloaded"/);
      expect(await servedCommonName(run.port)).toBe('old.example');
      writeFileSync(old.cert, readFileSync(fresh.cert));
      writeFileSync(old.key, readFileSync(fresh.key));
      await waitForOutput(run, /"certificates reloaded"/);
      expect(await servedCommonName(run.port)).toBe('new.example');
    },
  );
});

/**
 * Creates a pipe to a paused process. Once the pipe is full, a blocking write to it hangs forever.
 */
async function stoppedReader(): Promise<{ log: number; reader: ChildProcess; read(): string }> {
  const pipe = join(directory, 'log');
  if (spawnSync('mkfifo', [pipe]).status !== 0) throw new Error('no pipe could be made');
  const reader = spawn('cat', [pipe], { stdio: ['ignore', 'pipe', 'ignore'] });
  children.push(reader);
  let read = '';
  reader.stdout!.on('data', (chunk: Buffer) => {
    read += chunk.toString();
  });
  // Opened for reading and writing, because opening it only for writing would wait for the reader.
  const log = openSync(pipe, 'r+');
  reader.kill('SIGSTOP');
  return { log, reader, read: () => read };
}

/** More lines than fit into a pipe of 64 KiB. */
const LINES = 900;

/** Opens and closes a connection. The server logs a line of about 130 bytes for each one. */
async function connectOnce(port: number): Promise<void> {
  const socket = connectTcp({ port, host: '127.0.0.1' });
  socket.write('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
  await once(socket, 'data');
  socket.destroy();
}

/** Starts a server, lets it fill the pipe `log`, and checks that it still answers. */
async function serveWithFullLog(log: number) {
  const port = await freePort();
  const listen = ['--listen', String(port), '--log-level', 'debug'];
  const run = holdfast(['server', 'run', '--store', 'memory:', ...listen], log);
  children.push(run.child);
  const client = clientOf(port);
  await eventually(
    () =>
      client.unary(KVService.Put, { key: utf8('a') }).then(
        () => true,
        () => false,
      ),
    'the server to answer',
    30_000,
  );
  for (let line = 0; line < LINES; line++) await connectOnce(port);
  await client.unary(KVService.Put, { key: utf8('a') });
  return { run, client };
}

describe('a log with a paused reader', () => {
  test('delays no request, and continues when the reader resumes', async () => {
    const { log, reader, read } = await stoppedReader();
    const { run, client } = await serveWithFullLog(log);
    reader.kill('SIGCONT');
    await eventually(() => read().split('connection accepted').length > 600, 'the log to be read');
    run.child.kill('SIGTERM');
    client.destroy();
    expect(await run.ended).toBe(0);
    closeSync(log);
    await once(reader, 'close');
    expect(read()).toContain('"stopped"');
  });

  test('does not prevent the server from ending', async () => {
    const { log, reader } = await stoppedReader();
    const { run, client } = await serveWithFullLog(log);
    client.destroy();
    run.child.kill('SIGTERM');
    expect(await within(run.ended, 'the server to end', 10_000)).toBe(0);
    reader.kill('SIGKILL');
    closeSync(log);
  });

  test('control: a program with normal writes is blocked', async () => {
    const { log, reader } = await stoppedReader();
    const program = `
      for (let line = 0; line < ${LINES}; line++) process.stderr.write('x'.repeat(129) + '\\n');
    `;
    const child = spawn(process.execPath, ['-e', program], { stdio: ['ignore', 'ignore', log] });
    children.push(child);
    const ended = once(child, 'close');
    const early = await Promise.race([
      ended.then(() => 'ended'),
      new Promise((resolve) => setTimeout(resolve, 1_500, 'blocked')),
    ]);
    expect(early).toBe('blocked');
    reader.kill('SIGCONT');
    await ended;
    closeSync(log);
  });

  test('drops lines while the pipe is full, and later reports how many', async () => {
    const { log, reader, read } = await stoppedReader();
    const program = `
      const { logger } = await import('${bundled('packages/etcd/src/cli/log/log.ts')}');
      const { log } = logger();
      for (let line = 0; line < 8_000; line++) log('info', 'filler ' + 'x'.repeat(90));
      const timer = setInterval(() => log('warn', 'after'), 50);
      process.stdout.write('written');
      process.stdin.once('data', () => { clearInterval(timer); process.exit(0); });
    `;
    const args = ['--input-type=module', '-e', program];
    const child = spawn(process.execPath, args, { stdio: ['pipe', 'pipe', log] });
    children.push(child);
    await once(child.stdout!, 'data');
    reader.kill('SIGCONT');
    await eventually(() => /"droppedBefore":\d+,"msg":"after"/.test(read()), 'the count');
    const [, dropped] = /"droppedBefore":(\d+)/.exec(read())!;
    const lines = read().split('filler').length - 1;
    expect(lines).toBeLessThan(8_000);
    expect(Number(dropped)).toBeGreaterThanOrEqual(8_000 - lines);
    child.stdin!.write('stop');
    await once(child, 'close');
    closeSync(log);
  });
});
