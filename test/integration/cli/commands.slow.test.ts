/** Runs CLI commands as real processes to test arguments, exit codes, and signals. */

import { type ChildProcess, type ChildProcessByStdio, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { type AddressInfo, connect, createServer as createTcpServer } from 'node:net';
import { networkInterfaces, tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { pathToFileURL } from 'node:url';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { eventually } from '#support/waiting.ts';
import { connect as connectTo } from '../../../packages/holdfast/src/client/client.ts';
import { VERSION } from '../../../packages/holdfast/src/model/version.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 180_000 });

const hasIPv6 = networkInterfaces().lo?.some(({ family }) => family === 'IPv6') ?? false;
/**
 * Emulates a serial port with non-blocking reads, which is how pyserial leaves one. It echoes each
 * request between control characters.
 */
const SERIAL_DEVICE = `
import os, pty, subprocess, time
device, port = pty.openpty()
subprocess.run(['stty', '-icanon', 'min', '0', 'time', '0'], stdin=port)
print(os.ttyname(port))
request = b''
while not request.endswith(b'.'): request += os.read(device, 100)
os.write(device, bytes([4, 3]) + request + bytes([13]))
time.sleep(180)
`;
let directory = '';
let children: ChildProcess[] = [];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-cli-'));
});

afterEach(() => {
  for (const child of children) child.kill('SIGKILL');
  children = [];
  rmSync(directory, { recursive: true, force: true });
});

interface Ran {
  readonly code: number | null;
  readonly out: string;
}

interface Started {
  readonly child: ChildProcess;
  readonly done: Promise<Ran>;
  /** Waits until the output matches the pattern. */
  said(pattern: RegExp): Promise<RegExpExecArray>;
}

function start(...args: string[]): Started {
  return follow(spawn(process.execPath, [MAIN, ...args], { stdio: ['ignore', 'pipe', 'pipe'] }));
}

function follow(child: ChildProcessByStdio<null, Readable, Readable>): Started {
  children.push(child);
  let out = '';
  const listeners = new Set<() => void>();
  const hear = (chunk: Buffer): void => {
    out += chunk.toString();
    for (const listener of listeners) listener();
  };
  child.stdout.on('data', hear);
  child.stderr.on('data', hear);
  const done = new Promise<Ran>((resolve) => child.once('close', (code) => resolve({ code, out })));
  const said = (pattern: RegExp): Promise<RegExpExecArray> =>
    new Promise((resolve, reject) => {
      const look = (): void => {
        const found = pattern.exec(out);
        if (found) resolve(found);
      };
      listeners.add(look);
      look();
      void done.then(() => reject(new Error(`it ended without saying ${pattern}:\n${out}`)));
    });
  return { child, done, said };
}

const data = (): string => `file:${join(directory, 'data')}`;

test.each(['--help', '-h'])(
  'a command with %s prints its usage instead of running',
  async (flag) => {
    const { code, out } = await start('api', flag).done;
    expect(code).toBe(0);
    expect(out).toContain('--listen');
  },
);

test.each(['--version', '-v'])('%s prints the version of the package', async (flag) => {
  expect(await start(flag).done).toEqual({ code: 0, out: `${VERSION}\n` });
});

test('running without arguments lists the commands', async () => {
  const { code, out } = await start().done;
  expect(code).toBe(0);
  expect(out).toMatch(/Stable commands:\n {2}run .*Experimental commands.*\n {2}kv /s);
});

test('a store that is in use can be backed up, restored, and verified', async () => {
  await using locks = await connectTo(data());
  await locks.cell('config').update(() => 'kept');
  const file = join(directory, 'backup');
  expect((await start('store', 'backup', file, '--from', data()).done).code).toBe(0);
  const target = join(directory, 'my copy');
  const restored = await start('store', 'restore', file, pathToFileURL(target).href).done;
  expect(restored).toMatchObject({
    code: 0,
    out: expect.stringMatching(/\d records, last token \d{14}/),
  });
  expect((await start('store', 'verify', target).done).out).toContain('intact');
  expect((await start('store', 'verify', join(directory, 'nothing')).done).code).toBe(69);
});

test('a password in an argument is rejected, because other users could see it', async () => {
  const { done } = start('store', 'copy', 'etcd://ann:secret@127.0.0.1:1', data());
  expect(await done).toMatchObject({ code: 64, out: expect.stringContaining('HOLDFAST_PASSWORD') });
});

test('holdfast cron serves metrics of its schedules', async () => {
  const options = ['--metrics', '127.0.0.1:0', '--url', join(directory, 'locks')];
  const program = start('cron', '0 2 1 1 *', '--name', 'billing', ...options, '--', 'true');
  const [, page] = await program.said(/metrics on (127\.0\.0\.1:\d+)/);
  const metrics = async (): Promise<string> => (await fetch(`http://${page}/metrics`)).text();
  const waiting =
    'holdfast_stored_schedule_state{schedule="billing",store="backend",state="waiting"} 1';
  await eventually(async () => (await metrics()).includes(waiting), 'the schedule');
  program.child.kill('SIGTERM');
  expect(await program.done).toMatchObject({ code: 0 });
});

describe('holdfast guard', () => {
  test('in front of a service, rejects a stale token and accepts a newer one', async () => {
    const service = createServer((_request, response) => response.end('done'));
    await new Promise<void>((resolve) => service.listen(0, '127.0.0.1', resolve));
    const upstream = `http://127.0.0.1:${(service.address() as AddressInfo).port}`;
    const marks = join(directory, 'marks');
    const places = ['--upstream', upstream, '--marks', marks, '--metrics', '127.0.0.1:0'];
    const guard = start('guard', 'http', ...places);
    const [, place] = await guard.said(/marks in (.+), which is new/);
    expect(place).toBe(marks);
    const [, page] = await guard.said(/metrics on (127\.0\.0\.1:\d+)/);
    const [, port] = await guard.said(/guarding on 127\.0\.0\.1:(\d+)/);
    const post = async (token: string): Promise<number> => {
      const headers = { 'holdfast-token': token };
      return (await fetch(`http://127.0.0.1:${port}/x`, { method: 'POST', headers })).status;
    };
    const metrics = async (): Promise<string> => (await fetch(`http://${page}/metrics`)).text();
    expect(await metrics()).toMatch(/^holdfast_guard_rejected_total\{guard="http"\} 0$/m);
    expect([await post('34'), await post('33'), await post('35')]).toEqual([200, 409, 200]);
    expect(await metrics()).toMatch(/^holdfast_guard_rejected_total\{guard="http"\} 1$/m);
    expect(await metrics()).toMatch(/^holdfast_guard_accepted_total\{guard="http"\} 2$/m);
    service.close();
    service.closeAllConnections();
  });

  test('in front of a service, exits on a signal while clients are reading event streams', async () => {
    const service = createServer((_request, response) => response.write('event'));
    await new Promise<void>((resolve) => service.listen(0, '127.0.0.1', resolve));
    const upstream = `http://127.0.0.1:${(service.address() as AddressInfo).port}`;
    const places = ['--upstream', upstream, '--marks', join(directory, 'm'), '--grace', '0s'];
    const guard = start('guard', 'http', ...places, '--metrics', '127.0.0.1:0');
    const [, page] = await guard.said(/metrics on 127\.0\.0\.1:(\d+)/);
    const [, port] = await guard.said(/guarding on 127\.0\.0\.1:(\d+)/);
    const idle = connect(Number(page), '127.0.0.1').on('error', () => {});
    await once(idle, 'connect');
    for (const method of ['GET', 'POST']) {
      const client = connect(Number(port), '127.0.0.1').on('error', () => {});
      client.write(`${method} / HTTP/1.1\r\nHost: a\r\nHoldfast-Token: 5\r\n\r\n`);
      expect(String(await once(client, 'data'))).toContain('200 OK');
    }
    guard.child.kill('SIGTERM');
    expect((await guard.done).code).toBe(0);
    service.close();
    service.closeAllConnections();
  });

  test('in front of a device, accepts connections, and reports a missing device', async () => {
    const device = createTcpServer();
    await new Promise<void>((resolve) => device.listen(0, '127.0.0.1', resolve));
    const place = `tcp:127.0.0.1:${(device.address() as AddressInfo).port}`;
    const guard = start('guard', 'device', '--device', place, '--marks', join(directory, 'm'));
    const [, port] = await guard.said(/guarding on 127\.0\.0\.1:(\d+)/);
    await new Promise<void>((resolve) => {
      const socket = connect(Number(port), '127.0.0.1', () => {
        socket.destroy();
        resolve();
      });
    });
    const missing = await start(
      'guard',
      'device',
      '--device',
      '/dev/nothing',
      '--marks',
      join(directory, 'm2'),
    ).done;
    expect(missing).toMatchObject({
      code: 69,
      out: expect.stringContaining("Couldn't open the device"),
    });
    guard.child.kill('SIGTERM');
    device.close();
  });

  test.skipIf(!hasIPv6)('in front of a service, listens on an IPv6 address', async () => {
    const places = ['--upstream', 'http://[::1]:1', '--marks', join(directory, 'm')];
    const guard = start('guard', 'http', ...places, '--listen', '[::1]:0');
    const [, where] = await guard.said(/guarding on (\[::1\]:\d+)/);
    expect((await fetch(`http://${where}`)).status).toBe(502);
    guard.child.kill('SIGTERM');
    expect((await guard.done).code).toBe(0);
  });

  test.skipIf(process.platform === 'win32')('exits if its port is in use', async () => {
    await using busy = createTcpServer().listen(0, '127.0.0.1');
    await once(busy, 'listening');
    const address = `127.0.0.1:${(busy.address() as AddressInfo).port}`;
    for (const guarded of [
      ['device', '--device', '/dev/null'],
      ['http', '--upstream', 'http://127.0.0.1:1', '--metrics', '127.0.0.1:0'],
    ]) {
      const marks = join(directory, `marks-${guarded[0]}`);
      const { done } = start('guard', ...guarded, '--marks', marks, '--listen', address);
      const out = expect.stringContaining(`Couldn't listen on ${address}`);
      expect(await done).toMatchObject({ code: 69, out });
    }
  });

  test.skipIf(spawnSync('python3', ['-c', 'import pty']).status !== 0)(
    'in front of a serial port, passes bytes unchanged and exits when the port is unplugged',
    async () => {
      const terminal = follow(
        spawn('python3', ['-uc', SERIAL_DEVICE], { stdio: ['ignore', 'pipe', 'pipe'] }),
      );
      const [place] = await terminal.said(/\/dev\/\S+(?=\n)/);
      const guard = start('guard', 'device', '--device', place, '--marks', join(directory, 'm'));
      const [, port] = await guard.said(/guarding on 127\.0\.0\.1:(\d+)/);
      const client = connect(Number(port), '127.0.0.1').on('error', () => {});
      let answers = '';
      client.on('data', (bytes) => {
        answers += bytes;
      });
      client.write('holdfast 5\na\nb.');
      await eventually(() => answers.endsWith('\x04\x03a\nb.\r'), 'the answer of the device');
      terminal.child.kill('SIGKILL');
      expect(await guard.done).toMatchObject({
        code: 69,
        out: expect.stringContaining('was closed'),
      });
    },
  );

  test.skipIf(!existsSync('/dev/full'))(
    "in front of a device, doesn't confirm a write that fails",
    async () => {
      const guard = start(
        'guard',
        'device',
        '--device',
        '/dev/full',
        '--marks',
        join(directory, 'm'),
      );
      const [, port] = await guard.said(/guarding on 127\.0\.0\.1:(\d+)/);
      const client = connect(Number(port), '127.0.0.1').on('error', () => {});
      let answers = '';
      client.on('data', (bytes) => {
        answers += Buffer.from(bytes).toString().replaceAll('\0', '');
      });
      client.end('holdfast 5\nx');
      await new Promise((resolve) => client.once('close', resolve));
      expect(answers).not.toContain('done');
      expect(await guard.done).toMatchObject({ code: 69, out: expect.stringContaining('ENOSPC') });
    },
  );

  test('in front of a device, exits when the device closes', async () => {
    const device = createTcpServer((socket) => socket.end());
    await new Promise<void>((resolve) => device.listen(0, '127.0.0.1', resolve));
    const place = `tcp:127.0.0.1:${(device.address() as AddressInfo).port}`;
    const guard = start('guard', 'device', '--device', place, '--marks', join(directory, 'm'));
    const out = expect.stringContaining(`The device at ${place} was closed`);
    expect(await guard.done).toMatchObject({ code: 69, out });
    device.close();
  });

  test.skipIf(process.platform !== 'linux')(
    'in front of a device, exits on a signal even while reading with a client connected',
    async () => {
      const place = '/dev/ptmx';
      const guard = start('guard', 'device', '--device', place, '--marks', join(directory, 'm'));
      const [, port] = await guard.said(/guarding on 127\.0\.0\.1:(\d+)/);
      const client = connect(Number(port), '127.0.0.1').on('error', () => {});
      client.write('holdfast 5\n');
      await once(client, 'data');
      guard.child.kill('SIGTERM');
      expect((await guard.done).code).toBe(0);
    },
  );
});

test('copying a missing store fails without creating it', async () => {
  const missing = join(directory, 'lvie');
  const copied = await start('store', 'copy', missing, data()).done;
  expect(copied).toMatchObject({ code: 69, out: expect.stringContaining('There is no store at') });
  expect((await start('store', 'adopt', missing, 'abc').done).code).toBe(69);
  expect((await start('store', 'restore', missing, join(directory, 'new')).done).code).toBe(64);
  expect(existsSync(missing)).toBe(false);
});

test('rejects an unknown command, and lists the commands in its help', async () => {
  expect((await start('bogus').done).code).toBe(64);
  expect((await start('--help').done).out).toMatch(
    /Stable commands:\n {2}run .*Experimental commands.*\n {2}kv /s,
  );
});
