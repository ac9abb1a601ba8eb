import { connect, type Socket } from 'node:net';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { encodeFrame, rawFrame } from '../../../../test/http2/frame-codec.ts';
import { concatBytes } from '../../../base/bytes.ts';
import { eventually } from '../../../testing/waiting.ts';
import { END_HEADERS, END_STREAM, HEADERS, PREFACE } from '../../http2/frame.ts';
import { ClientMemoryBudget } from '../limits/client-memory-budget.ts';
import { type Http2Server, listen } from './server.ts';

const LARGE = new Uint8Array(2 ** 25);

let budget: ClientMemoryBudget;
let server: Http2Server;
let socket: Socket;

beforeEach(async () => {
  budget = new ClientMemoryBudget();
  server = await listen({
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

test('the budget includes what waits in the socket of a client that does not read', async () => {
  const window = 2 ** 30;
  const settings = encodeFrame({ type: 'settings', ack: false, entries: [[4, window]] });
  const update = rawFrame(8, 0, 0, Uint8Array.of(0x40, 0, 0, 0));
  const get = rawFrame(HEADERS, END_STREAM | END_HEADERS, 1, Uint8Array.of(0x82, 0x86, 0x84));
  socket.pause().write(concatBytes(PREFACE, settings, update, get));
  const inSocket = (): number => [...server.sessions][0]?.socket.writableLength ?? 0;
  await eventually(() => inSocket() > 50_000, 'a full socket');
  const [session] = server.sessions;
  expect(budget.heldBytes).toBeGreaterThan(session!.connection.buffered + inSocket());
});
