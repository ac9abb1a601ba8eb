import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import {
  closeSync,
  constants,
  mkdtempSync,
  openSync,
  readSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { beforeEach, expect, onTestFinished, test } from 'vitest';
import { eventually } from '#support/waiting.ts';
import { CharacterDevice, type DeviceOptions, openDevice } from './device.ts';

const isWindows = process.platform === 'win32';
let options: DeviceOptions;

beforeEach(() => {
  options = { directory: mkdtempSync(join(tmpdir(), 'holdfast-device-')), delimiter: 10 };
  return () => rmSync(options.directory, { recursive: true });
});

test.skipIf(isWindows)(
  'a device is opened only after the earlier guard has closed it',
  async () => {
    const events: string[] = [];
    const first = await openDevice('/dev/null', options);
    const second = openDevice('/dev/null', options).finally(() => events.push('opened'));
    await pause(100);
    events.push('closing');
    await first.close();
    await (await second).close();
    expect(events).toEqual(['closing', 'opened']);
  },
);

test('only character devices are opened', async () => {
  const path = join(options.directory, 'file');
  writeFileSync(path, '');
  await expect(openDevice(path, options)).rejects.toThrow('is not a character device');
});

test('a device in the network that sends a status gets all bytes that were written before the close', async () => {
  await using server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const accepted = once(server, 'connection');
  const device = await openDevice(
    `tcp:127.0.0.1:${(server.address() as AddressInfo).port}`,
    options,
  );
  const [socket] = (await accepted) as [Socket];
  onTestFinished(() => void socket.destroy());
  device.stream.write(Buffer.alloc(1_000_000));
  const closed = device.close();
  socket.write('busy');
  let received = 0;
  for await (const part of socket) received += part.length;
  await closed;
  expect(received).toBe(1_000_000);
});

test.skipIf(isWindows)('a close cuts no frame', async () => {
  const path = join(options.directory, 'fifo');
  execFileSync('mkfifo', [path]);
  const stream = new CharacterDevice(
    openSync(path, constants.O_RDWR | constants.O_NONBLOCK),
    false,
  );
  const fd = openSync(path, constants.O_RDWR | constants.O_NONBLOCK);
  onTestFinished(() => closeSync(fd));
  stream.on('error', () => {});
  const frames = `${'a'.repeat(998)}\n`.repeat(5_000);
  stream.write(frames);
  // The FIFO becomes full in the middle of a frame.
  await pause(50);
  let received = '';
  const readAll = (): boolean => {
    const buffer = Buffer.alloc(frames.length);
    try {
      for (;;) received += buffer.toString('latin1', 0, readSync(fd, buffer));
    } catch {
      return stream.closed;
    }
  };
  const closed = stream.closeAfterFrame(10);
  await eventually(readAll, 'the close');
  await closed;
  expect(received.length).toBeGreaterThan(0);
  expect(received.length).toBeLessThan(frames.length);
  expect(received.length % 999).toBe(0);
});
