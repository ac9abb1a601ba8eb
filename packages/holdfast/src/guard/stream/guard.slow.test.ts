/** Tests the stream guard, which fences off older clients of a device such as a printer. */

import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Duplex } from 'node:stream';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { keepAliveMs } from '#support/keep-alive.ts';
import { MemoryMarks } from '#support/memory-marks.ts';
import { ManualClock } from '../../base/clock.ts';
import { guardStream, StreamGuard, type StreamGuardOptions } from './guard.ts';

const closing: (() => unknown)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

/** A device that accepts each write immediately, or only when the test releases it. */
class SlowDevice extends Duplex {
  taken = '';
  held: (() => void)[] = [];
  hold = false;
  override _read(): void {}
  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    const take = (): void => {
      this.taken += chunk.toString();
      done();
    };
    if (this.hold) this.held.push(take);
    else take();
  }
  /** Makes the device accept one write every 5 ms. */
  slowDown(): void {
    this.hold = true;
    const timer = setInterval(() => this.held.shift()?.(), 5);
    closing.push(() => clearInterval(timer));
  }
}

async function start(
  device: Duplex,
  options: Partial<StreamGuardOptions> = {},
  marks = new MemoryMarks(),
) {
  const guard = new StreamGuard(device, marks, { resource: 'printer', ...options });
  guard.server.listen(0, '127.0.0.1');
  await once(guard.server, 'listening');
  closing.push(() => guard.close());
  const { port } = guard.server.address() as AddressInfo;
  const connect = async (
    greeting: string,
    allowHalfOpen = false,
  ): Promise<{ socket: Socket; heard: () => string }> => {
    const socket = createConnection({ port, host: '127.0.0.1', allowHalfOpen });
    let heard = '';
    socket.on('data', (chunk) => {
      heard += chunk;
    });
    socket.on('error', () => {});
    socket.write(greeting);
    return { socket, heard: () => heard };
  };
  return { guard, connect };
}

describe('the stream guard', () => {
  it('calls `onReject` for an invalid greeting, an evicted connection, and a stale token', async () => {
    const refused: string[] = [];
    const { connect } = await start(new SlowDevice(), {
      onNewer: 'abort',
      onReject: ({ error, token }) => refused.push(`${error.code} ${token}`),
    });
    for (const greeting of ['hello', 'holdfast 33', 'holdfast 34', 'holdfast 32']) {
      await expect.poll((await connect(`${greeting}\n`)).heard).not.toBe('');
    }
    expect(refused).toEqual(['invalid-argument undefined', 'stale-token 33', 'stale-token 32']);
  });

  it('rejects a delimiter of more than one byte', async () => {
    await expect(
      guardStream(new SlowDevice(), { marks: 'unused', resource: 'a', delimiter: 0x0d0a }),
    ).rejects.toThrow('one byte');
  });

  it.each(['abort', 'drain'] as const)(
    "with `onNewer: '%s'`, cuts off the older client at a frame boundary",
    async (onNewer) => {
      const device = new SlowDevice();
      device.hold = true;
      const clock = new ManualClock();
      const { connect } = await start(device, { delimiter: 10, onNewer, clock });
      const older = await connect(`holdfast 1\n${'old line\n'.repeat(500)}`);
      await expect.poll(() => device.held.length).toBe(1);
      const newer = await connect('holdfast 2\n');
      await expect.poll(() => clock.nextAlarmAt()).toBeDefined();
      if (onNewer === 'drain') clock.advance(5_000);
      await pause(0);
      device.hold = false;
      device.held.shift()!();
      await expect.poll(newer.heard).toBe('ok 2\n');
      expect(device.taken).toBe('old line\n'.repeat(114));
      await expect
        .poll(older.heard)
        .toBe(
          'ok 1\n\nstale: Stale fencing token 1: this resource has already seen token 2 from a newer lock holder. Acquire the lock again before retrying.\n',
        );
    },
  );

  it('rejects an unknown `onNewer`, and a device that is not open for writing', async () => {
    const options = { marks: 'unused', resource: 'printer' };
    const mistyped = guardStream(new SlowDevice(), { ...options, onNewer: 'drop' as never });
    await expect(mistyped).rejects.toMatchObject({ code: 'invalid-argument' });
    for (const device of [new SlowDevice().end(), new SlowDevice().destroy()]) {
      await expect(guardStream(device, options)).rejects.toMatchObject({
        code: 'unsupported',
      });
    }
  });

  it('buffers up to 1 MiB of an incomplete frame, and disconnects at the next byte', async () => {
    const device = new SlowDevice();
    const { connect } = await start(device, { delimiter: 10 });
    for (const [sizeBytes, reason] of [
      [2 ** 20, 'The last frame has no delimiter'],
      [2 ** 20 + 1, 'A frame is longer than the limit of 1048576 bytes'],
    ] as const) {
      const { socket, heard } = await connect(`holdfast 5\none\n${'x'.repeat(sizeBytes)}`);
      await once(socket.end(), 'close');
      expect(heard()).toMatch(new RegExp(`^ok 5\n\n${reason}.*\n$`));
    }
    expect(device.taken).toBe('one\none\n');
  });

  it('tells current and later clients why the device failed', async () => {
    const [device, marks] = [new SlowDevice(), new MemoryMarks()];
    const { connect } = await start(device, {}, marks);
    const client = await connect('holdfast 5\n');
    await once(client.socket, 'data');
    device.destroy(new Error('unplugged'));
    await once(client.socket, 'close');
    const late = await connect('holdfast 6\n');
    await once(late.socket, 'close');
    expect([client.heard(), late.heard()]).toEqual(['ok 5\n\nunplugged\n', 'unplugged\n']);
    expect((await marks.mark('printer')).token).toBe(5);
  });

  it("doesn't start a write after it's closed", async () => {
    const device = new SlowDevice();
    device.hold = true;
    const { guard, connect } = await start(device, { drain: 20 });
    await connect(`holdfast 1\n${'x'.repeat(3_000)}`);
    await expect.poll(() => device.held.length).toBe(1);
    await guard.close();
    device.hold = false;
    device.held.shift()!();
    await pause(10);
    expect(device.taken).toHaveLength(1_024);
  });

  it("keeps the rejection message on one line, whatever the newer holder's name contains", async () => {
    const { connect } = await start(new SlowDevice());
    const grant = JSON.stringify({ lock: 'printer', token: '9', holder: 'x\nok 5\ndone 3\n' });
    await expect.poll((await connect(`holdfast ${grant}\n`)).heard).toBe('ok 9\n');
    await expect.poll((await connect('holdfast 5\n')).heard).toMatch(/^stale: [^\n]*\n$/);
  });

  it("serves a holder's connections in order, even if the first one's token check is slow", async () => {
    const [device, marks, stored] = [
      new SlowDevice(),
      new MemoryMarks(),
      Promise.withResolvers<void>(),
    ];
    const raise = marks.raise.bind(marks);
    let raises = 0;
    marks.raise = async (...given) => {
      if (++raises === 1) await stored.promise;
      return await raise(...given);
    };
    const { connect } = await start(device, {}, marks);
    (await connect('holdfast 5\none\n')).socket.end();
    await expect.poll(() => raises).toBe(1);
    (await connect('holdfast 5\ntwo\n')).socket.end();
    await expect.poll(() => raises).toBeGreaterThan(1);
    stored.resolve();
    await expect.poll(() => device.taken).toBe('one\ntwo\n');
  });

  it("always tells a client why if it drops any of the client's bytes", async () => {
    const device = new SlowDevice();
    device.hold = true;
    const { connect } = await start(device, { onNewer: 'abort' });
    const { socket, heard } = await connect('holdfast 5\none\n', true);
    const ended = once(socket, 'end');
    await expect.poll(heard).toBe('ok 5\n');
    socket.end('two\n');
    await pause(50);
    await connect('holdfast 9\n');
    await pause(50);
    device.slowDown();
    await ended;
    const isComplete = device.taken === 'one\ntwo\n';
    expect(heard()).toBe(
      isComplete
        ? 'ok 5\n'
        : 'ok 5\n\nstale: Stale fencing token 5: this resource has already seen token 9 from a newer lock holder. Acquire the lock again before retrying.\n',
    );
  });

  it("rejects an older holder's waiting connections when a newer holder arrives", async () => {
    const device = new SlowDevice();
    device.hold = true;
    const { connect } = await start(device);
    await expect.poll((await connect('holdfast 5\none\n')).heard).toBe('ok 5\n');
    await connect('holdfast 5\n');
    await pause(50);
    const waiting = await connect('holdfast 5\n');
    await pause(50);
    const newer = await connect('holdfast 9\n');
    await pause(50);
    device.slowDown();
    await expect.poll(newer.heard, { timeout: 10_000 }).toBe('ok 9\n');
    expect(waiting.heard()).toMatch(
      /^stale: Stale fencing token 5: this resource has already seen token 9/,
    );
  });

  it('rejects a holder that became stale while the previous client was draining', async () => {
    const [device, marks] = [new SlowDevice(), new MemoryMarks()];
    device.hold = true;
    const { connect } = await start(device, {}, marks);
    await expect.poll((await connect('holdfast 5\none\n')).heard).toBe('ok 5\n');
    const waiting = await connect('holdfast 6\n');
    await expect.poll(async () => (await marks.mark('printer')).token).toBe(6);
    await marks.raise({ resource: 'printer', token: 7, holder: 'h' }, 'reusable', 0);
    device.slowDown();
    await expect
      .poll(waiting.heard, { timeout: 10_000 })
      .toMatch(/^stale: Stale fencing token 6: this resource has already seen token 7/);
  });

  it('serves a client that finished sending before its token was accepted', async () => {
    const { raise } = MemoryMarks.prototype;
    const slow = vi.spyOn(MemoryMarks.prototype, 'raise');
    slow.mockImplementationOnce(async function (this: MemoryMarks, ...args) {
      await pause(100);
      return await raise.apply(this, args);
    });
    closing.push(() => slow.mockRestore());
    const device = new SlowDevice();
    const { connect } = await start(device);
    const { socket, heard } = await connect('holdfast 2\ntwo\n', true);
    await once(socket.end(), 'end');
    expect([heard(), device.taken]).toEqual(['ok 2\n\ndone 4\n', 'two\n']);
  });

  it.skipIf(process.platform !== 'linux')('notices that a device has restarted', async () => {
    const server = createServer().listen(0, '127.0.0.1');
    closing.push(() => server.close());
    await once(server, 'listening');
    const { port } = server.address() as AddressInfo;
    const device = createConnection({ port, host: '127.0.0.1' });
    closing.push(() => device.destroy());
    await once(device, 'connect');
    await start(device);
    expect(keepAliveMs(port)).toBeGreaterThan(0);
  });

  it('disconnects the older client when a newer token arrives', async () => {
    const device = new SlowDevice();
    const { connect } = await start(device);
    const older = await connect('holdfast 33 worker-1\n');
    await expect.poll(older.heard).toBe('ok 33\n');
    older.socket.write('old ');
    await expect.poll(() => device.taken).toBe('old ');
    const newer = await connect('holdfast 34\nnew ');
    await expect.poll(newer.heard).toBe('ok 34\n');
    older.socket.write('ghost ');
    newer.socket.write('more');
    await expect.poll(() => device.taken).toBe('old new more');
    await expect
      .poll(older.heard)
      .toContain('stale: Stale fencing token 33: this resource has already seen token 34');
    const again = await connect('holdfast 33\nghost');
    await expect
      .poll(again.heard)
      .toMatch(/^stale: Stale fencing token 33: this resource has already seen token 34/);
    device.push('answer');
    await expect.poll(newer.heard).toBe('ok 34\nanswer');
    expect(older.heard()).not.toContain('answer');
    expect(device.taken).toBe('old new more');
  });

  it('tells a client that its last frame had no delimiter', async () => {
    const device = new SlowDevice();
    const { connect } = await start(device, { delimiter: 10 });
    const { socket, heard } = await connect('holdfast 33\n', true);
    socket.end('one\ntwo');
    await once(socket, 'end');
    expect(heard()).toBe(
      "ok 33\n\nThe last frame has no delimiter, so it wasn't sent to the device.\n",
    );
    expect(device.taken).toBe('one\n');
  });

  it.each(['drain', 'abort'] as const)(
    "never sends the older client's bytes after the newer client's first byte (%s)",
    async (onNewer) => {
      const device = new SlowDevice();
      device.hold = true;
      const { connect } = await start(device, { onNewer, delimiter: 10 });
      const older = await connect('holdfast 33\nfirst\nsecond\nhalf');
      await expect.poll(() => device.held.length).toBe(1);
      const newer = await connect('holdfast 34\nnew\n');
      await new Promise((resolve) => setTimeout(resolve, 50));
      expect(newer.heard()).toBe('');
      device.hold = false;
      for (const take of device.held.splice(0)) take();
      await expect.poll(() => device.taken).toBe('first\nsecond\nnew\n');
      await expect.poll(newer.heard).toBe('ok 34\n');
      older.socket.destroy();
    },
  );

  it('forwards everything a finished client sent, even if the next one connects immediately', async () => {
    const device = new SlowDevice();
    device.slowDown();
    const { connect } = await start(device);
    const documents = ['a', 'b', 'c'].map((letter) => letter.repeat(400_000));
    for (const [i, document] of documents.entries()) {
      const { socket, heard } = await connect(`holdfast ${i + 1}\n`);
      await expect.poll(heard, { timeout: 5_000 }).toBe(`ok ${i + 1}\n`);
      const sent = once(socket, 'finish');
      socket.end(document);
      await sent;
    }
    const expected = documents.join('');
    await expect.poll(() => device.taken.length, { timeout: 5_000 }).toBe(expected.length);
    expect(device.taken === expected).toBe(true);
  });

  it("closes a finished client's connection only after the device has accepted every byte", async () => {
    const device = new SlowDevice();
    device.slowDown();
    const { connect } = await start(device);
    const { socket, heard } = await connect('holdfast 1\n');
    socket.end('x'.repeat(400_000));
    await once(socket, 'end');
    expect(device.taken.length).toBe(400_000);
    expect(heard()).toBe('ok 1\n\ndone 400000\n');
  });

  it("doesn't confirm bytes that were still pending when the application destroyed the device", async () => {
    const directory = mkdtempSync(join(tmpdir(), 'holdfast-stream-'));
    closing.push(() => rmSync(directory, { recursive: true }));
    const server = createServer({ pauseOnConnect: true }, (peer) =>
      closing.push(() => peer.destroy()),
    );
    closing.push(() => server.close());
    await once(server.listen(join(directory, 'device')), 'listening');
    const device = createConnection(join(directory, 'device'));
    await once(device, 'connect');
    const { connect } = await start(device);
    const { socket, heard } = await connect('holdfast 1\n', true);
    await expect.poll(heard).toBe('ok 1\n');
    for (let sent = 0; device.writableLength === 0;) {
      socket.write(Buffer.alloc(1_000));
      sent += 1_000;
      await expect.poll(() => device.bytesWritten, { interval: 5 }).toBe(sent);
    }
    socket.end();
    await pause(50);
    device.destroy();
    await once(socket, 'close');
    expect(heard()).toBe('ok 1\n\nThe device failed: The device was closed.\n');
  });

  it('reads everything a disconnected client sent, even if the device responds', async () => {
    const device = new SlowDevice();
    device.hold = true;
    const guard = new StreamGuard(device, new MemoryMarks(), { resource: 'printer' });
    const folder = mkdtempSync(join(tmpdir(), 'holdfast-stream-'));
    closing.push(() => rmSync(folder, { recursive: true }));
    // A Unix socket keeps the data that was sent, even after the client closes it.
    const path = join(folder, 'socket');
    guard.server.listen(path);
    await once(guard.server, 'listening');
    closing.push(() => guard.close());
    const client = createConnection(path);
    client.write('holdfast 1\n');
    await once(client, 'data');
    await new Promise((resolve) => client.write('x'.repeat(150_000), resolve));
    const closed = once(client, 'close');
    client.destroy();
    await closed;
    device.push('status');
    device.slowDown();
    // The device needs 147 writes of 5 ms each, which is too close to the default timeout of one
    // second.
    await expect.poll(() => device.taken.length, { timeout: 10_000 }).toBe(150_000);
  });

  it("doesn't wait for an older client that keeps sending", async () => {
    const device = new SlowDevice();
    const { connect } = await start(device, { drain: 100 });
    const older = await connect('holdfast 1\n');
    const timer = setInterval(() => older.socket.write('old '), 5);
    closing.push(() => clearInterval(timer));
    await expect.poll(() => device.taken).toContain('old ');
    const newer = await connect('holdfast 2\nnew');
    await expect.poll(newer.heard).toBe('ok 2\n');
    await expect
      .poll(older.heard)
      .toContain('stale: Stale fencing token 1: this resource has already seen token 2');
    expect(device.taken).toMatch(/^(old )+new$/);
  });

  it("rejects a newer client while the device isn't accepting bytes", async () => {
    const device = new SlowDevice();
    device.hold = true;
    const { connect } = await start(device, { drain: 50 });
    await connect('holdfast 33\nstuck');
    await expect.poll(() => device.held.length).toBe(1);
    const newer = await connect('holdfast 34\n');
    await expect.poll(newer.heard).toContain("hasn't accepted the previous client's bytes");
    device.hold = false;
    for (const take of device.held.splice(0)) take();
    const next = await connect('holdfast 34\nnow');
    await expect.poll(next.heard).toBe('ok 34\n');
    await expect.poll(() => device.taken).toBe('stucknow');
  });

  it("applies a slow client's backpressure to the device until a newer client arrives", async () => {
    const device = new SlowDevice();
    const { connect } = await start(device);
    const older = await connect('holdfast 33\n');
    await expect.poll(older.heard).toBe('ok 33\n');
    /**
     * Returns how many bytes the guard read from the device before pausing it. Most of them are in
     * kernel buffers.
     */
    const fill = (): number => {
      older.socket.pause();
      let chunks = 0;
      while (chunks < 128 && !device.isPaused()) {
        device.push(Buffer.alloc(1_000_000, 'x'));
        chunks++;
      }
      expect(device.isPaused()).toBe(true);
      return chunks * 1_000_000;
    };
    const given = fill();
    older.socket.resume();
    await expect.poll(() => older.heard().length).toBe('ok 33\n'.length + given);
    await expect.poll(() => device.isPaused()).toBe(false);
    fill();
    const newer = await connect('holdfast 34\n');
    await expect.poll(newer.heard).toBe('ok 34\n');
    device.push('last');
    await expect.poll(newer.heard).toBe('ok 34\nlast');
  });

  it('sends the preamble once for each newer token', async () => {
    const device = new SlowDevice();
    const { connect } = await start(device, { preamble: Buffer.from('[reset]') });
    for (const [greeting, taken] of [
      ['holdfast 1\na', '[reset]a'],
      ['holdfast 1\nb', '[reset]ab'],
      ['holdfast 2\nc', '[reset]ab[reset]c'],
    ] as const) {
      await connect(greeting);
      await expect.poll(() => device.taken).toBe(taken);
    }
  });

  it("doesn't forward bytes from a client that was cut off during the preamble", async () => {
    const device = Object.assign(new SlowDevice(), { hold: true });
    const { guard, connect } = await start(device, { preamble: Buffer.from('[reset]') });
    const { socket } = await connect('holdfast 1\na');
    await expect.poll(() => device.held.length, { timeout: 10_000 }).toBe(1);
    const closed = guard.close();
    await once(socket, 'close');
    device.hold = false;
    device.held.shift()!();
    await closed;
    expect(device.taken).toBe('[reset]');
  });

  it('does not send the preamble again when a holder reconnects', async () => {
    const device = new SlowDevice();
    const { guard, connect } = await start(device, { preamble: Buffer.from('[reset]') });
    const first = await connect('holdfast 1\na');
    await expect.poll(() => device.taken).toBe('[reset]a');
    first.socket.destroy();
    await expect.poll(() => guard.current).toBe(undefined);
    await connect('holdfast 1\nb');
    await expect.poll(() => device.taken).toBe('[reset]ab');
  });

  it('finishes writing the bytes that it has accepted before it closes', async () => {
    const device = new SlowDevice();
    device.hold = true;
    const { guard, connect } = await start(device);
    await connect('holdfast 1\nlast');
    await expect.poll(() => device.held.length).toBe(1);
    let isClosed = false;
    const closed = guard.close().then(() => {
      isClosed = true;
    });
    await new Promise((resolve) => setTimeout(resolve, 50));
    expect(isClosed).toBe(false);
    for (const take of device.held) take();
    await closed;
    expect(device.taken).toBe('last');
  });

  it('rejects clients while the device does not accept the preamble', async () => {
    const device = new SlowDevice();
    device.hold = true;
    const { connect } = await start(device, { drain: 50, preamble: Buffer.from('[reset]') });
    for (let attempt = 0; attempt < 3; attempt++) {
      const client = await connect('holdfast 1\na');
      await expect.poll(client.heard).toContain("hasn't accepted the previous client's bytes");
    }
    device.hold = false;
    for (const take of device.held.splice(0)) take();
    await connect('holdfast 1\nb');
    // The rejected attempts shared one preamble, and the last client triggered another.
    await expect.poll(() => device.taken).toBe('[reset][reset]b');
  });

  it('guards a real TCP device, and closes all connections when it closes', async () => {
    let taken = '';
    let accepted: Socket | undefined;
    const printer = createServer((socket) => {
      accepted = socket;
      socket.on('data', (chunk) => {
        taken += chunk;
      });
      socket.on('error', () => {});
    });
    printer.listen(0, '127.0.0.1');
    await once(printer, 'listening');
    closing.push(() => new Promise((resolve) => printer.close(resolve)));
    const device = createConnection((printer.address() as AddressInfo).port, '127.0.0.1');
    await once(device, 'connect');
    const { connect } = await start(device);
    const client = await connect('holdfast 5\npage');
    await expect.poll(() => taken).toBe('page');
    const gone = once(client.socket, 'close');
    accepted?.destroy();
    await gone;
    expect(client.heard()).toBe('ok 5\n\nThe device was closed.\n');
    const late = await connect('holdfast 6\n');
    await expect.poll(late.heard).toContain('The device was closed.');
  });

  it('rejects a connection without a valid first line, however long it is', async () => {
    const { connect } = await start(new SlowDevice());
    for (const rubbish of ['GET / HTTP/1.1\r\n', 'holdfast\n', 'holdfast 0\n', 'x'.repeat(9_000)]) {
      const client = await connect(rubbish);
      const closed = once(client.socket, 'close');
      await closed;
      expect(client.heard()).toMatch(/The first line must be|A fencing token must be/);
    }
  });

  it('closes rejected and replaced connections, even if the client keeps sending', async () => {
    const clock = new ManualClock();
    const { guard, connect } = await start(new SlowDevice(), { clock });
    const count = () => promisify(guard.server.getConnections).call(guard.server);
    const replaced = await connect('holdfast 33\n', true);
    await expect.poll(replaced.heard).toBe('ok 33\n');
    const holder = await connect('holdfast 34\n');
    await expect.poll(holder.heard).toBe('ok 34\n');
    const refused = [await connect('hello\n', true), await connect('holdfast 33\n', true)];
    for (const { socket, heard } of [replaced, ...refused]) {
      await expect.poll(heard).toMatch(/The first line must be|stale: /);
      socket.write('more');
    }
    expect(await count()).toBe(4);
    // The two rejected clients close their connections, but the replaced client never does.
    for (const { socket } of refused) socket.end();
    await expect.poll(count).toBe(2);
    clock.advance(5_000);
    await expect.poll(count).toBe(1);
  });
});
