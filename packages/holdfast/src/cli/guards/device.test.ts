/** Tests opening, writing to, and closing the devices behind a stream guard. */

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

test.skipIf(isWindows)("a device isn't opened until the previous guard has closed it", async () => {
  const events: string[] = [];
  const first = await openDevice('/dev/null', options);
  const second = openDevice('/dev/null', options).finally(() => events.push('opened'));
  await pause(100);
  events.push('closing');
  await first.close();
  await (await second).close();
  expect(events).toEqual(['closing', 'opened']);
});

test("refuses to open a path that isn't a character device", async () => {
  const path = join(options.directory, 'file');
  writeFileSync(path, '');
  await expect(openDevice(path, options)).rejects.toThrow('is not a character device');
});

test('a network device gets every byte written before the close, even if it sends data back meanwhile', async () => {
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

test.skipIf(isWindows)('closing a device never cuts a frame short', async () => {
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
  // Wait for the FIFO to fill up in the middle of a frame.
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
