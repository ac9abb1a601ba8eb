import { connect, type Socket } from 'node:net';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { eventually } from '../../../../../../test/support/waiting.ts';
import { concatBytes } from '../../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../../holdfast/src/base/clock.ts';
import { encodeFrame, rawFrame } from '../../../../test/http2/frame-codec.ts';
import { END_HEADERS, END_STREAM, HEADERS, PREFACE } from '../../http2/frame.ts';
import { ClientMemoryBudget } from '../limits/client-memory-budget.ts';
import { type Http2Server, listen } from './server.ts';
import { DEFAULT_TIMES, type ServerSession } from './server-session.ts';

const LARGE = new Uint8Array(2 ** 25);

let budget: ClientMemoryBudget;
let clock: ManualClock;
let server: Http2Server;
let socket: Socket;

beforeEach(async () => {
  budget = new ClientMemoryBudget();
  clock = new ManualClock();
  server = await listen({
    clock,
    port: 0,
    budget,
    accept: () => ({
      onHeaders: (stream) => {
        stream.sendHeaders([[':status', '200']]);
        stream.sendData(LARGE);
      },
      onData: () => {},
      onTrailers: () => {},
      onReset: () => {},
    }),
  });
  socket = connect(server.port, '127.0.0.1');
});

afterEach(async () => {
  socket.destroy();
  await server.close();
});

test('the budget includes a header block and a frame that are not complete', async () => {
  const settings = encodeFrame({ type: 'settings', ack: false, entries: [] });
  const begun = rawFrame(HEADERS, 0, 1, new Uint8Array(10_000));
  const cut = rawFrame(9, END_HEADERS, 1, new Uint8Array(16_000)).subarray(0, 20);
  socket.write(concatBytes(PREFACE, settings, begun, cut));
  await eventually(() => budget.heldBytes >= 26_000, 'both to count');
});

/** Requests the large answer and reads nothing. */
async function fillSocket(): Promise<ServerSession> {
  const window = 2 ** 30;
  const settings = encodeFrame({ type: 'settings', ack: false, entries: [[4, window]] });
  const update = rawFrame(8, 0, 0, Uint8Array.of(0x40, 0, 0, 0));
  const get = rawFrame(HEADERS, END_STREAM | END_HEADERS, 1, Uint8Array.of(0x82, 0x86, 0x84));
  socket.pause().write(concatBytes(PREFACE, settings, update, get));
  const inSocket = (): number => [...server.sessions][0]?.socket.writableLength ?? 0;
  await eventually(() => inSocket() > 50_000, 'a full socket');
  return [...server.sessions][0]!;
}

async function openQuietSession(): Promise<ServerSession> {
  const settings = encodeFrame({ type: 'settings', ack: false, entries: [] });
  socket.resume().write(concatBytes(PREFACE, settings));
  await eventually(() => [...server.sessions][0]?.connection.ready === true, 'the session');
  return [...server.sessions][0]!;
}

/**
 * Checks the session at each given time, and returns whether its socket was still open afterward.
 */
function openAt(session: ServerSession, ...timesMs: number[]): boolean[] {
  return timesMs.map((atMs) => {
    clock.skip(atMs - clock.now());
    session.check(atMs);
    return !session.socket.destroyed;
  });
}

test('the budget includes what waits in the socket of a client that does not read', async () => {
  const session = await fillSocket();
  const inSocket = session.socket.writableLength;
  expect(budget.heldBytes).toBeGreaterThan(session.connection.buffered + inSocket);
});

test('a client that does not read is dropped after the write timeout', async () => {
  const { writeTimeoutMs } = DEFAULT_TIMES;
  expect(openAt(await fillSocket(), writeTimeoutMs, writeTimeoutMs + 1)).toEqual([true, false]);
});

const PINGED_AT_MS = DEFAULT_TIMES.keepaliveMs + 1;
const ANSWER_DUE_AT_MS = PINGED_AT_MS + DEFAULT_TIMES.keepaliveTimeoutMs;

test('a silent client is dropped after the keepalive timeout, and not earlier', async () => {
  const timesMs = [PINGED_AT_MS - 1, PINGED_AT_MS, ANSWER_DUE_AT_MS, ANSWER_DUE_AT_MS + 1];
  expect(openAt(await openQuietSession(), ...timesMs)).toEqual([true, true, true, false]);
});

test('any frame after a keepalive ping keeps the connection open', async () => {
  const session = await openQuietSession();
  openAt(session, PINGED_AT_MS);
  socket.write(encodeFrame({ type: 'settings', ack: true, entries: [] }));
  await eventually(() => session.receivedAtMs === PINGED_AT_MS, 'the frame');
  expect(openAt(session, ANSWER_DUE_AT_MS + 1)).toEqual([true]);
});
