/**
 * Tests that waiting calls are freed when they finish, and that they don't all start in the same
 * event loop turn.
 */
import { connect, type Socket } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, onTestFinished, test, vi } from 'vitest';
import { collect, untilCollected } from '../../../../../test/support/garbage.ts';
import { eventually } from '../../../../../test/support/waiting.ts';
import { type Bytes, concatBytes, EMPTY, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { encodeFrame, rawFrame } from '../../../test/http2/frame-codec.ts';
import { MessageReader } from '../grpc/message-reader.ts';
import { CANCEL } from '../http2/errors.ts';
import { DATA, END_HEADERS, END_STREAM, HEADERS, PREFACE, RST_STREAM } from '../http2/frame.ts';
import { encodeFramed } from '../messages/codec.ts';
import { KVService } from '../messages/methods.ts';
import { GrpcServer } from './server/grpc-server.ts';
import { listen, type ServerOptions } from './server/server.ts';

const STREAMS = Array.from({ length: 100 }, (_, i) => 2 * i + 1);
const REQUEST = encodeFramed(KVService.Range.request, { key: utf8('a') });
const HEAD = concatBytes(
  ...Object.entries({
    ':method': 'POST',
    ':scheme': 'http',
    ':path': KVService.Range.path,
    'content-type': 'application/grpc',
  }).map(([name, value]) => concatBytes(Uint8Array.of(0), literal(name), literal(value))),
);

function literal(text: string): Bytes {
  return concatBytes(Uint8Array.of(text.length), utf8(text));
}

function sendOnAll(socket: Socket, type: number, flags: number, payload: Bytes): void {
  socket.write(concatBytes(...STREAMS.map((id) => rawFrame(type, flags, id, payload))));
}

/** Opens all streams on a connection that never grants more flow-control credit. */
async function openCalls(grpc: GrpcServer, options: Partial<ServerOptions> = {}): Promise<Socket> {
  const server = await listen({ ...options, port: 0, accept: (session) => grpc.accept(session) });
  const socket = connect(server.port, '127.0.0.1').resume();
  onTestFinished(async () => {
    socket.destroy();
    await server.close();
  });
  socket.write(concatBytes(PREFACE, encodeFrame({ type: 'settings', ack: false, entries: [] })));
  sendOnAll(socket, HEADERS, END_HEADERS, HEAD);
  await eventually(() => grpc.active === STREAMS.length, 'all calls');
  return socket;
}

/** The last stream stays open, and with it the queues of its connection. */
async function expectCollectedAfterReset(socket: Socket, calls: WeakRef<object>[]): Promise<void> {
  const reset = (id: number): Bytes => rawFrame(RST_STREAM, 0, id, Uint8Array.of(0, 0, 0, CANCEL));
  socket.write(concatBytes(...STREAMS.slice(0, -1).map(reset)));
  const countCollected = (): number => {
    collect();
    return calls.filter((call) => !call.deref()).length;
  };
  await expect.poll(countCollected, { timeout: 10_000 }).toBeGreaterThan(0.9 * STREAMS.length);
}

test('a call that is reset while its answer waits for flow control is collected', async () => {
  const calls: WeakRef<object>[] = [];
  const grpc = new GrpcServer({ onCallEnd: (call) => calls.push(new WeakRef(call)) });
  grpc.unary(KVService.Range, () => ({ kvs: [{ value: new Uint8Array(8_000) }] }));
  const socket = await openCalls(grpc);
  sendOnAll(socket, DATA, END_STREAM, REQUEST);
  await eventually(() => calls.length === STREAMS.length, 'all answers');
  await expectCollectedAfterReset(socket, calls);
});

test('requests that a few bytes complete begin in many turns of the event loop', async () => {
  const clock = new ManualClock();
  const grpc = new GrpcServer({ clock });
  let begun = 0;
  grpc.unary(KVService.Range, () => {
    begun++;
    clock.advance(1);
    return {};
  });
  const socket = await openCalls(grpc, { clock });
  sendOnAll(socket, DATA, 0, REQUEST);
  sendOnAll(socket, DATA, END_STREAM, EMPTY);
  for (let before = 0; begun < STREAMS.length; before = begun) {
    await nextTurn();
    expect(begun - before).toBeLessThan(10);
  }
});

test("a response waiting for flow control doesn't keep a larger buffer in memory", async () => {
  const grpc = new GrpcServer();
  const sent: WeakRef<object>[] = [];
  grpc.unary(KVService.Range, (_request, { stream }) => {
    const large = new Uint8Array(100_000);
    sent.push(new WeakRef(large.buffer));
    stream.sendHeaders([[':status', '200']]);
    stream.sendData(large.subarray(0, 30_000));
    return new Promise(() => {});
  });
  sendOnAll(await openCalls(grpc), DATA, END_STREAM, REQUEST);
  await eventually(() => sent.length === STREAMS.length, 'all answers');
  await untilCollected(sent, 'the buffers');
});

test('a stream that has ended within a request drops it', async () => {
  const push = vi.spyOn(MessageReader.prototype, 'push');
  onTestFinished(() => push.mockRestore());
  const readers = push.mock.contexts as MessageReader[];
  const countHolding = (): number => new Set(readers.filter(({ pending }) => pending > 0)).size;
  const grpc = new GrpcServer();
  grpc.stream(KVService.Range, () => {});
  const socket = await openCalls(grpc);
  sendOnAll(socket, DATA, 0, REQUEST.subarray(0, -1));
  await expect.poll(countHolding).toBe(STREAMS.length);
  sendOnAll(socket, DATA, END_STREAM, EMPTY);
  await expect.poll(countHolding).toBe(0);
});
