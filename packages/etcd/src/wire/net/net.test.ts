import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer as createHttpServer } from 'node:http';
import { get as httpsGet } from 'node:https';
import { type AddressInfo, connect as connectTcp, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { locate } from '../../../../../scripts/packages.mjs';
import { turn } from '../../../../../test/support/waiting.ts';
import { type Bytes, concatBytes, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import { listenIn } from '../../../../holdfast/src/base/node/local-socket.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { encodeFrame, rawFrame } from '../../../test/http2/frame-codec.ts';
import {
  ANSWER,
  type Certificate,
  call,
  certificate,
  client,
  echoes,
  echoServer,
  pattern,
} from '../../../test/http2/harness.ts';
import { REQUEST } from '../../../test/http2/script.ts';
import { PREFACE } from '../http2/frame.ts';
import type { Header } from '../http2/headers.ts';
import { ConnectionLimit } from './limits/connection-limit.ts';
import { protocolOf } from './server/detect-protocol.ts';
import type { Http2Server } from './server/server.ts';
import { DEFAULT_TIMES, type ServerSession } from './server/server-session.ts';

const steps: (() => unknown)[] = [];
/** Registers a step to run after the test. */
const undo = (step: () => unknown): void => {
  steps.push(step);
};
afterEach(async () => {
  for (const step of steps.splice(0).reverse()) await step();
});

/** Waits until `what` holds. The network does not follow the manual clock. */
async function until(what: () => boolean): Promise<void> {
  for (let i = 0; i < 2_000; i++) {
    if (what()) return;
    await pause(2);
  }
  throw new Error(`timed out waiting for: ${what}`);
}

/** Lets the server process what a client has sent, which takes it some turns of the event loop. */
async function processed(): Promise<void> {
  for (let i = 0; i < 20; i++) await turn();
}

interface Raw {
  readonly socket: Socket;
  readonly closed: () => boolean;
}

async function rawClient(port: number, ...bytes: readonly Bytes[]): Promise<Raw> {
  const socket = connectTcp({ host: '127.0.0.1', port });
  undo(() => socket.destroy());
  let closed = false;
  socket.on('error', () => {});
  socket.on('close', () => {
    closed = true;
  });
  await new Promise<void>((resolve) => socket.once('connect', resolve));
  socket.on('data', () => {});
  if (bytes.length > 0) socket.write(concatBytes(...bytes));
  return { socket, closed: () => closed };
}

const SETTINGS = encodeFrame({ type: 'settings', ack: false, entries: [] });

/**
 * A client that violates the protocol (DATA on stream 0) and keeps its side open after the GOAWAY.
 */
async function ruleBreaker(port: number): Promise<{ readonly socket: Socket }> {
  const socket = connectTcp({ host: '127.0.0.1', port, allowHalfOpen: true });
  undo(() => socket.destroy());
  socket.on('error', () => {});
  socket.write(concatBytes(PREFACE, SETTINGS, rawFrame(0, 0, 0, new Uint8Array(1))));
  socket.resume();
  await new Promise((resolve) => socket.once('end', resolve));
  return { socket };
}

/** A TCP server that calls `serve` for each connection. */
async function rawServer(serve: (socket: Socket) => void): Promise<number> {
  const sockets = new Set<Socket>();
  const server = createServer((socket) => {
    sockets.add(socket);
    socket.on('error', () => {});
    serve(socket);
  });
  undo(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  return (server.address() as { port: number }).port;
}

describe('the server driver', () => {
  it.each([
    ['says nothing', []],
    ['sends half a preface', [PREFACE.subarray(0, 10)]],
    ['sends the preface and no SETTINGS', [PREFACE]],
  ])('waits for the handshake timeout, then closes a connection that %s', async (_what, bytes) => {
    const clock = new ManualClock();
    const { server } = await echoServer(undo, { clock });
    const raw = await rawClient(server.port, ...bytes);
    await until(() => server.connections === 1);
    clock.advance(DEFAULT_TIMES.handshakeTimeoutMs - 1);
    await processed();
    expect(raw.closed()).toBe(false);
    clock.advance(DEFAULT_TIMES.sweepMs + 1_000);
    await until(raw.closed);
    await until(() => server.connections === 0);
  });

  it('closes a connection that begins a header block and does not finish it', async () => {
    const clock = new ManualClock();
    const { server } = await echoServer(undo, { clock });
    const raw = await rawClient(server.port, PREFACE, SETTINGS, rawFrame(1, 0, 1, pattern(50)));
    const [session] = await sessionsOf(server);
    await until(() => session!.connection.midFrame);
    clock.advance(DEFAULT_TIMES.frameTimeoutMs - 1_000);
    expect(session!.connection.closed).toBe(false);
    clock.advance(5_000);
    await until(raw.closed);
    expect(session!.connection.closed).toBe(true);
  });

  it('closes an idle connection, and not one with an open stream', async () => {
    const clock = new ManualClock();
    const times = { keepaliveMs: Number.POSITIVE_INFINITY, drainGraceMs: 100 };
    const { server } = await echoServer(undo, { clock, ...times });
    const idle = await client(undo, { port: server.port, clock });
    const busy = await client(undo, { port: server.port, clock, keepaliveMs: 1e9 });
    await echoes(idle, 1, 1);
    const open = openStream(busy);
    await open.headers;
    clock.advance(DEFAULT_TIMES.idleTimeoutMs + 5_000);
    await until(() => idle.isEnding);
    await idle.closed;
    expect(busy.isEnding).toBe(false);
    open.finish();
    await open.trailers;
  });

  it('does not close a connection as idle when each call begins and ends in one turn of the event loop', async () => {
    const clock = new ManualClock();
    const { server } = await echoServer(undo, { clock, idleTimeoutMs: 10_000 });
    const session = await client(undo, { port: server.port, clock, keepaliveMs: 1e9 });
    for (let i = 0; i < 10; i++) {
      await echoes(session, 1, 10);
      clock.advance(5_000);
    }
    expect(session.isEnding).toBe(false);
    clock.advance(10_000);
    await until(() => session.isEnding);
  });

  it('pings a quiet peer, keeps one that answers, and drops one that does not', async () => {
    const clock = new ManualClock();
    const { server } = await echoServer(undo, { clock });
    const alive = await client(undo, { port: server.port, clock, keepaliveMs: 1e9 });
    await rawClient(server.port, PREFACE, SETTINGS);
    await until(() => server.connections === 2);
    await sessionsOf(server, 2);
    for (let i = 0; i < 30; i++) {
      clock.advance(5_000);
      await pause(5);
    }
    await until(() => server.connections === 1);
    await echoes(alive, 1, 10);
  });

  it('drops a peer that does not read, and buffers only a limited amount for it', async () => {
    const clock = new ManualClock();
    let buffered = 0;
    const { server } = await echoServer(undo, {
      clock,
      keepaliveMs: 1e9,
      accept: () => ({
        onHeaders: (stream) => stream.sendHeaders(ANSWER),
        onData: (stream, bytes) => stream.sendData(bytes),
        onTrailers: () => {},
        onReset: () => {},
      }),
    });
    const raw = await rawClient(
      server.port,
      PREFACE,
      encodeFrame({ type: 'settings', ack: false, entries: [[4, 0x7fffffff]] }),
      encodeFrame({ type: 'window-update', stream: 0, increment: 0x7fff0000 - 65_535 }),
    );
    raw.socket.pause();
    const block = Uint8Array.of(0x83, 0x86, 0x84);
    raw.socket.write(rawFrame(1, 0x4, 1, block));
    const [session] = await sessionsOf(server);
    let more = true;
    raw.socket.on('drain', () => {
      more = true;
    });
    for (let i = 0; i < 3_000 && !raw.closed(); i++) {
      if (more) more = raw.socket.write(rawFrame(0, 0, 1, new Uint8Array(16_384)));
      buffered = Math.max(buffered, session!.connection.buffered);
      if (i % 50 === 0) await pause(1);
    }
    expect(buffered).toBeGreaterThan(2 ** 20);
    expect(buffered).toBeLessThan(2 * 2 ** 20);
    expect(server.connections).toBe(1);
    clock.advance(DEFAULT_TIMES.writeTimeoutMs + 5_000);
    await until(() => server.connections === 0);
  });

  it.each([
    ['in total', { maxConnections: 3 }],
    ['per address', { maxConnectionsPerAddress: 3 }],
  ])(
    'limits connections %s and closes one beyond the limit immediately',
    async (_what, options) => {
      const { server } = await echoServer(undo, options);
      const three = [];
      for (let i = 0; i < 3; i++) three.push(await client(undo, { port: server.port }));
      const busy = three.map((session) => openStream(session));
      for (const { headers } of busy) await headers;
      const fourth = await rawClient(server.port, PREFACE, SETTINGS);
      await until(fourth.closed);
      for (const { finish } of busy) finish();
      await echoes(three[0]!, 5, 10);
      await three[1]!.close();
      await until(() => server.connections === 2);
      await echoes(await client(undo, { port: server.port }), 1, 10);
    },
  );

  it('closes a silent connection for a new one of a full address, and no idle one', async () => {
    const { server } = await echoServer(undo, { maxConnectionsPerAddress: 2 });
    const idle = await client(undo, { port: server.port });
    await echoes(idle, 1, 10);
    const silent = await rawClient(server.port);
    await until(() => server.connections === 2);
    await echoes(await client(undo, { port: server.port }), 1, 10);
    await until(silent.closed);
    await echoes(idle, 1, 10);
  });

  it('closes silent and idle connections to make room for new ones, but no busy connection', async () => {
    const { server } = await echoServer(undo, { maxConnections: 3 });
    const busy = await client(undo, { port: server.port });
    const open = openStream(busy);
    await open.headers;
    const idle = await client(undo, { port: server.port });
    const silent = await rawClient(server.port);
    await until(() => server.connections === 3);
    const next = await client(undo, { port: server.port });
    await until(silent.closed);
    await echoes(next, 1, 10);
    await echoes(await client(undo, { port: server.port }), 1, 10);
    await idle.closed;
    open.finish();
    await open.trailers;
  });

  it.each(['end', 'destroy'] as const)(
    'notices the %s of a peer that violated the protocol, without waiting for a timeout',
    async (way) => {
      const { server } = await echoServer(undo, { clock: new ManualClock() });
      const { socket } = await ruleBreaker(server.port);
      expect(server.connections).toBe(1);
      socket[way]();
      await until(() => server.connections === 0);
    },
  );

  it('stops reading from a peer that violated the protocol', async () => {
    const clock = new ManualClock();
    const { server } = await echoServer(undo, { clock });
    const [{ socket }, [session]] = await Promise.all([
      ruleBreaker(server.port),
      sessionsOf(server),
    ]);
    socket.write(new Uint8Array(64 * 2 ** 20));
    await until(() => session!.socket.isPaused());
    expect(session!.socket.bytesRead).toBeLessThan(2 ** 20);
    clock.advance(10_000);
    await until(() => server.connections === 0);
  });

  it('serves on a unix socket', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'holdfast-net-'));
    undo(() => rmSync(directory, { recursive: true, force: true }));
    const path = join(directory, 'socket');
    await echoServer(undo, { path });
    await echoes(await client(undo, { path }), 10, 100);
  });

  it('replaces the unix socket of a server that was killed, but none of a live one and no other file', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'holdfast-net-'));
    undo(() => rmSync(directory, { recursive: true, force: true }));
    const killed = await listenIn(directory, 'socket');
    killed.stop();
    const path = join(directory, 'socket');
    await echoServer(undo, { path });
    await expect(echoServer(undo, { path })).rejects.toMatchObject({ code: 'EADDRINUSE' });
    await echoes(await client(undo, { path }), 10, 100);
    const file = join(directory, 'file');
    writeFileSync(file, 'data');
    await expect(echoServer(undo, { path: file })).rejects.toMatchObject({ code: 'EADDRINUSE' });
    expect(readFileSync(file, 'utf8')).toBe('data');
  });

  it('closes only the connection whose handler throws, and reports each error', async () => {
    const fault = (): never => {
      throw new Error('a bug');
    };
    const { server, faults } = await echoServer(undo, {
      accept: () => ({ onHeaders: fault, onData: fault, onTrailers: fault, onReset: fault }),
    });
    const session = await client(undo, { port: server.port });
    const error = await call(session, pattern(1)).catch((caught: unknown) => caught);
    expect(HoldfastError.is(error, 'unavailable')).toBe(true);
    // One from `onHeaders`, and one from `onReset` when the connection is closed because of it.
    expect(faults).toHaveLength(2);
    await client(undo, { port: server.port });
  });

  it('resolves every call of drain and close, also concurrent and repeated ones', async () => {
    const { server } = await echoServer(undo);
    await client(undo, { port: server.port });
    await Promise.all([server.drain(1_000), server.drain(1_000), server.close()]);
    await server.close();
  });

  it("doesn't accept connections from another listener while it drains", async () => {
    const { server } = await echoServer(undo);
    const session = await client(undo, { port: server.port });
    const open = openStream(session);
    await open.headers;
    const drained = server.drain(5_000);
    const handed = deferred<Socket>();
    const listener = createServer((socket) => handed.resolve(socket)).listen(0, '127.0.0.1');
    undo(() => listener.close());
    await until(() => listener.address() !== null);
    connectTcp((listener.address() as AddressInfo).port, '127.0.0.1').on('error', () => {});
    const late = await handed.promise;
    server.handle(late);
    expect(late.destroyed).toBe(true);
    open.finish();
    await drained;
  });

  it('drops open connections when the grace period of a drain is over', async () => {
    const clock = new ManualClock();
    const { server } = await echoServer(undo, { clock });
    const session = await client(undo, { port: server.port });
    const open = openStream(session);
    await open.headers;
    const drained = server.drain(5_000);
    await until(() => session.isEnding);
    clock.advance(6_500);
    await expect(open.trailers).rejects.toMatchObject({ outcome: 'unknown' });
    await drained;
  });
});

async function sessionsOf(server: Http2Server, count = 1): Promise<ServerSession[]> {
  await until(() => [...server.sessions].length === count);
  return [...server.sessions];
}

/** A call that stays open until `finish`. */
function openStream(session: Awaited<ReturnType<typeof client>>) {
  const headers = deferred<void>();
  const trailers = deferred<void>();
  trailers.promise.catch(() => {});
  const request = session.request(
    [
      [':method', 'POST'],
      [':scheme', 'http'],
      [':path', '/'],
    ],
    {
      onHeaders: () => headers.resolve(),
      onData: () => {},
      onTrailers: () => trailers.resolve(),
      onFailed: (error) => trailers.reject(error),
    },
  );
  return {
    headers: headers.promise,
    trailers: trailers.promise,
    finish: () => request.sendData(utf8('end'), true),
  };
}

describe.skipIf(!locate('openssl'))('with TLS (needs openssl for a certificate)', () => {
  let scratch: string;
  let made: Certificate;
  beforeAll(() => {
    scratch = mkdtempSync(join(tmpdir(), 'holdfast-net-'));
    made = certificate(scratch);
  });
  afterAll(() => rmSync(scratch, { recursive: true, force: true }));

  it('closes a stalled handshake after the timeout', async () => {
    const clock = new ManualClock();
    const { server } = await echoServer(undo, { clock, tls: made });
    const raw = await rawClient(server.port, Uint8Array.of(0x16, 0x03, 0x01, 0x02, 0x00));
    await until(() => server.connections === 1);
    clock.advance(DEFAULT_TIMES.handshakeTimeoutMs - 1);
    await processed();
    expect(raw.closed()).toBe(false);
    clock.advance(2_000);
    await until(raw.closed);
  });

  it('applies the handshake timeout only until the handshake is complete', async () => {
    const clock = new ManualClock();
    const { server } = await echoServer(undo, { clock, tls: made });
    const tls = { ca: made.cert, servername: 'localhost' };
    const session = await client(undo, { port: server.port, tls, keepaliveMs: 1e9 });
    clock.advance(3 * DEFAULT_TIMES.handshakeTimeoutMs);
    await echoes(session, 3, 10);
  });

  it('passes HTTP/1.1 connections on the same port to the HTTP/1.1 server', async () => {
    const http1 = createHttpServer((request, response) => response.end(`hello ${request.url}`));
    const { server } = await echoServer(undo, { tls: made, http1 });
    const body = await new Promise<string>((resolve, reject) => {
      const options = { host: '127.0.0.1', port: server.port, path: '/health', agent: false };
      httpsGet({ ...options, ca: made.cert, servername: 'localhost' }, (response) => {
        response.setEncoding('utf8').on('data', resolve);
      }).on('error', reject);
    });
    expect(body).toBe('hello /health');
  });

  it('a client refuses an unknown certificate, and one for another name', async () => {
    const { server } = await echoServer(undo, { tls: made });
    const wrong = { port: server.port, tls: { servername: 'localhost' } };
    await expect(client(undo, wrong)).rejects.toMatchObject({ code: 'unavailable' });
    const name = { port: server.port, tls: { ca: made.cert, servername: 'elsewhere' } };
    await expect(client(undo, name)).rejects.toMatchObject({ code: 'unavailable' });
  });

  it('uses a replaced certificate for new handshakes', async () => {
    const { server } = await echoServer(undo, { tls: made });
    const before = await client(undo, {
      port: server.port,
      tls: { ca: made.cert, servername: 'localhost' },
    });
    const directory = mkdtempSync(join(tmpdir(), 'holdfast-net-'));
    undo(() => rmSync(directory, { recursive: true, force: true }));
    const next = certificate(directory);
    server.setSecureContext({ key: next.key, cert: next.cert });
    const tls = { ca: next.cert, servername: 'localhost' };
    await echoes(await client(undo, { port: server.port, tls }), 3, 10);
    await echoes(before, 3, 10);
  });
});

describe('the client driver', () => {
  it('rejects as `unavailable` when nothing listens', async () => {
    const port = await rawServer(() => {});
    // Closes the server, so that nothing listens on its port.
    for (const step of steps.splice(0)) await step();
    await expect(client(undo, { port })).rejects.toMatchObject({
      code: 'unavailable',
      outcome: 'rejected',
    });
  });

  it('gives up connecting to a silent peer after the timeout', async () => {
    const clock = new ManualClock();
    const port = await rawServer(() => {});
    const connecting = client(undo, { port, clock, connectTimeoutMs: 3_000 });
    connecting.catch(() => {});
    await until(() => clock.pending > 0);
    clock.advance(3_001);
    await expect(connecting).rejects.toMatchObject({ code: 'unavailable' });
  });

  it('gives up connecting when aborted', async () => {
    const port = await rawServer(() => {});
    const abort = new AbortController();
    const connecting = client(undo, { port, signal: abort.signal });
    abort.abort();
    await expect(connecting).rejects.toMatchObject({ code: 'cancelled' });
  });

  it('detects a stalled peer by keepalive; the outcome of its calls is unknown', async () => {
    const clock = new ManualClock();
    const port = await rawServer((socket) => {
      socket.write(SETTINGS);
      socket.on('data', () => {});
    });
    const session = await client(undo, {
      port,
      clock,
      keepaliveMs: 10_000,
      keepaliveTimeoutMs: 5_000,
    });
    const pending = call(session, pattern(10)).catch((error: unknown) => error);
    await pause(20);
    clock.advance(20_001);
    expect(await pending).toMatchObject({ code: 'unavailable', outcome: 'unknown' });
    expect(await session.closed).toMatchObject({ code: 'unavailable' });
  });

  it('queues calls beyond the stream limit of the peer, and completes all of them', async () => {
    const { server, echo } = await echoServer(undo, { limits: { concurrentStreams: 3 } });
    const session = await client(undo, { port: server.port });
    const all = echoes(session, 200, 100);
    expect(session.connection.streams.size).toBe(3);
    expect(session.queued).toBe(197);
    await all;
    expect(echo.handled).toBe(200);
  });

  it('fails a queued call with too large headers, and continues with the next one', async () => {
    const limits = { concurrentStreams: 1, headerListBytes: 300 };
    const { server } = await echoServer(undo, { limits });
    const session = await client(undo, { port: server.port });
    const large: Header[] = [...REQUEST, ['x', 'y'.repeat(200)]];
    const [first, second, third] = await Promise.allSettled([
      call(session, pattern(1), REQUEST),
      call(session, pattern(1), large),
      call(session, pattern(1), REQUEST),
    ]);
    expect([first.status, second.status, third.status]).toEqual([
      'fulfilled',
      'rejected',
      'fulfilled',
    ]);
  });

  it('refuses a call when the queue is full', async () => {
    const { server } = await echoServer(undo, { limits: { concurrentStreams: 1 } });
    const session = await client(undo, { port: server.port, maxQueued: 1 });
    const first = openStream(session);
    const second = openStream(session);
    expect(() => openStream(session)).toThrow(/wait/);
    await first.headers;
    first.finish();
    await first.trailers;
    await second.headers;
  });

  it('on a lost connection the outcome of unsent calls is `rejected`, of sent ones `unknown`', async () => {
    let peer: Socket | undefined;
    const port = await rawServer((socket) => {
      peer = socket;
      socket.write(encodeFrame({ type: 'settings', ack: false, entries: [[3, 1]] }));
      socket.on('data', () => {});
    });
    const session = await client(undo, { port });
    const sent = call(session, pattern(10)).catch((error: unknown) => error);
    const waiting = call(session, pattern(10)).catch((error: unknown) => error);
    await pause(20);
    peer!.destroy();
    expect(await sent).toMatchObject({ code: 'unavailable', outcome: 'unknown' });
    expect(await waiting).toMatchObject({ code: 'unavailable', outcome: 'rejected' });
    expect(() => session.request([], {} as never)).toThrow(HoldfastError);
  });

  it('refuses a call whose headers are larger than the peer accepts', async () => {
    const { server } = await echoServer(undo, { limits: { headerListBytes: 300 } });
    const session = await client(undo, { port: server.port });
    await expect(
      Promise.resolve().then(() => call(session, pattern(1), [...REQUEST, ['x', 'y'.repeat(200)]])),
    ).rejects.toMatchObject({ code: 'request-too-large', outcome: 'rejected' });
    await call(session, pattern(1), REQUEST);
  });

  it("fails every call when the connection is lost, even if one call's handler throws", async () => {
    const faults: unknown[] = [];
    const port = await rawServer((socket) => {
      socket.write(SETTINGS);
      socket.on('data', (chunk) => chunk.length > 60 && setTimeout(() => socket.destroy(), 30));
    });
    const session = await client(undo, { port, onHandlerError: (error) => faults.push(error) });
    const silent = { onHeaders: () => {}, onData: () => {}, onTrailers: () => {} };
    session.request(REQUEST, {
      ...silent,
      onFailed: () => {
        throw new Error('a bug');
      },
    });
    await expect(call(session, pattern(60))).rejects.toMatchObject({ outcome: 'unknown' });
    await session.closed;
    expect(faults).toHaveLength(1);
  });

  it('the outcome of a refused stream is `rejected`', async () => {
    const port = await rawServer((socket) => {
      socket.write(SETTINGS);
      socket.write(encodeFrame({ type: 'settings', ack: true, entries: [] }));
      let seen = 0;
      let isRejected = false;
      socket.on('data', (chunk) => {
        seen += chunk.length;
        if (isRejected || seen <= 100) return;
        isRejected = true;
        socket.write(encodeFrame({ type: 'rst-stream', stream: 1, code: 7 }));
      });
    });
    const session = await client(undo, { port });
    await expect(call(session, pattern(100))).rejects.toMatchObject({
      code: 'unavailable',
      outcome: 'rejected',
    });
  });

  it('close waits for open calls and refuses new ones', async () => {
    const { server } = await echoServer(undo);
    const session = await client(undo, { port: server.port });
    const open = openStream(session);
    const closing = session.close();
    expect(() => openStream(session)).toThrow(/closed/);
    await open.headers;
    open.finish();
    await open.trailers;
    await closing;
    expect(await session.closed).toBeUndefined();
  });

  it('closes the connection on a protocol violation, and names the violation', async () => {
    const port = await rawServer((socket) => {
      socket.write(SETTINGS);
      socket.on('data', () => socket.write(rawFrame(0, 0, 0, utf8('x'))));
    });
    const session = await client(undo, { port });
    await expect(call(session, pattern(1))).rejects.toMatchObject({ outcome: 'unknown' });
    expect(await session.closed).toMatchObject({ message: /PROTOCOL_ERROR: DATA on stream 0/ });
  });
});

describe('helpers', () => {
  it('ConnectionLimit counts open connections per address and in total', () => {
    const limit = new ConnectionLimit(3, 2);
    const leave = limit.enter('a')!;
    expect(limit.enter('a')).toBeDefined();
    expect(limit.enter('a')).toBeUndefined();
    expect(limit.enter('b')).toBeDefined();
    expect(limit.enter('c')).toBeUndefined();
    leave();
    expect(limit.enter('c')).toBeDefined();
    expect(limit.open).toBe(3);
  });

  it('protocolOf decides as soon as a byte differs from the preface', () => {
    expect(protocolOf(utf8('PRI * HTTP/2.0'))).toBeUndefined();
    expect(protocolOf(PREFACE)).toBe('h2');
    expect(protocolOf(utf8('PUT / HTTP/1.1'))).toBe('other');
    expect(protocolOf(utf8('PRI * HTTP/2.1'))).toBe('other');
  });
});
