/** Tests that a burst of connections or streams doesn't block the event loop. */
import { connect as connectHttp2 } from 'node:http2';
import { connect, type Socket } from 'node:net';
import { afterEach, expect, test } from 'vitest';
import { eventually } from '../../../../../test/support/waiting.ts';
import { concatBytes } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { encodeFrame, rawFrame } from '../../../test/http2/frame-codec.ts';
import { END_HEADERS, END_STREAM, HEADERS, PREFACE } from '../http2/frame.ts';
import { encodeFramed } from '../messages/codec.ts';
import { WatchRequest } from '../messages/gen/rpc.ts';
import { WatchService } from '../messages/methods.ts';
import { GrpcServer } from './server/grpc-server.ts';
import { type Http2Server, listen } from './server/server.ts';

const settings = encodeFrame({ type: 'settings', ack: false, entries: [] });
const requests = Array.from({ length: 4_000 }, (_, i) =>
  rawFrame(HEADERS, END_STREAM | END_HEADERS, 2 * i + 1, Uint8Array.of(0x83, 0x86, 0x84)),
);

let server: Http2Server;

afterEach(() => server.close());

/** Sends all requests on each of two connections. */
function sendBursts(): Socket[] {
  const burst = concatBytes(PREFACE, settings, ...requests);
  const sockets = [1, 2].map(() => connect(server.port, '127.0.0.1'));
  for (const socket of sockets) {
    socket.on('error', () => {}).resume();
    socket.write(burst);
  }
  return sockets;
}

test('sets up one connection per turn of the event loop', async () => {
  const grpc = new GrpcServer();
  const begun: number[] = [0];
  const nextTurn = (): void => {
    begun.push(0);
    if (begun.reduce((sum, count) => sum + count) < 40) setImmediate(nextTurn);
  };
  server = await listen({
    port: 0,
    accept: (session) => {
      begun[begun.length - 1]!++;
      return grpc.accept(session);
    },
  });
  const sockets = Array.from({ length: 40 }, () => connect(server.port, '127.0.0.1'));
  for (const socket of sockets) socket.on('error', () => {}).write(PREFACE);
  nextTurn();
  await eventually(() => [...server.sessions].length === 40, 'all to be begun');
  // One turn of this test can overlap two turns of the server.
  expect(Math.max(...begun)).toBeLessThanOrEqual(2);
  for (const socket of sockets) socket.destroy();
});

test('answers a burst of short requests in many turns of the event loop', async () => {
  const clock = new ManualClock();
  const perTurn: number[] = [0];
  const total = (): number => perTurn.reduce((sum, count) => sum + count);
  const nextTurn = (): void => {
    perTurn.push(0);
    if (total() < 8_000) setImmediate(nextTurn);
  };
  server = await listen({
    port: 0,
    clock,
    accept: () => ({
      onHeaders: (stream) => {
        perTurn[perTurn.length - 1]!++;
        clock.advance(0.1);
        stream.sendHeaders([[':status', '200']], true);
      },
      onData: () => {},
      onTrailers: () => {},
      onReset: () => {},
    }),
  });
  const sockets = sendBursts();
  nextTurn();
  await eventually(() => total() === 8_000, 'all answers');
  expect(Math.max(...perTurn)).toBeLessThan(1_000);
  for (const socket of sockets) socket.destroy();
});

test('ends the calls of lost connections in many turns of the event loop', async () => {
  const clock = new ManualClock();
  const perTurn: number[] = [0];
  let opened = 0;
  const ended = (): number => perTurn.reduce((sum, count) => sum + count);
  const nextTurn = (): void => {
    perTurn.push(0);
    if (ended() < 8_000) setImmediate(nextTurn);
  };
  server = await listen({
    port: 0,
    clock,
    accept: () => ({
      onHeaders: () => opened++,
      onData: () => {},
      onTrailers: () => {},
      onReset: () => {
        perTurn[perTurn.length - 1]!++;
        clock.advance(0.1);
      },
    }),
  });
  const sockets = sendBursts();
  await eventually(() => opened === 8_000, 'all calls');
  for (const socket of sockets) socket.destroy();
  nextTurn();
  await eventually(() => ended() === 8_000, 'the end of all calls');
  expect(Math.max(...perTurn)).toBeLessThan(1_000);
});

test('checks the open streams in many turns of the event loop', async () => {
  const clock = new ManualClock();
  const perTurn: number[] = [0];
  let opened = 0;
  const checked = (): number => perTurn.reduce((sum, count) => sum + count);
  const nextTurn = (): void => {
    perTurn.push(0);
    if (checked() < 8_000) setImmediate(nextTurn);
  };
  server = await listen({
    port: 0,
    clock,
    accept: () => ({
      onHeaders: () => opened++,
      onData: () => {},
      onTrailers: () => {},
      onReset: () => {},
      onCheck: () => {
        perTurn[perTurn.length - 1]!++;
        clock.skip(0.1);
      },
    }),
  });
  const sockets = sendBursts();
  await eventually(() => opened === 8_000, 'all calls');
  clock.advance(5_000);
  nextTurn();
  await eventually(() => checked() === 8_000, 'all checks');
  expect(Math.max(...perTurn)).toBeLessThan(1_000);
  for (const socket of sockets) socket.destroy();
});

test('ends the calls of a lost connection before many others arrive', async () => {
  const clock = new ManualClock();
  let [opened, ended, openedBeforeEnd] = [0, 0, 0];
  server = await listen({
    port: 0,
    clock,
    accept: () => ({
      onHeaders: () => {
        opened++;
        clock.advance(0.01);
      },
      onData: () => {},
      onTrailers: () => {},
      onReset: () => {
        if (++ended === 4_000) openedBeforeEnd = opened;
      },
    }),
  });
  const [lost, other] = [1, 2].map(() => connect(server.port, '127.0.0.1').resume());
  lost!.write(concatBytes(PREFACE, settings, ...requests));
  other!.write(concatBytes(PREFACE, settings));
  await eventually(() => opened === 4_000, 'the first calls');
  other!.write(concatBytes(...requests));
  lost!.destroy();
  await eventually(() => ended === 4_000 && opened === 8_000, 'all calls');
  expect(openedBeforeEnd).toBeLessThan(7_000);
  other!.destroy();
});

test('calls the handler of a stream only after its first complete message', async () => {
  const grpc = new GrpcServer();
  let handlers = 0;
  grpc.stream(WatchService.Watch, async () => {
    handlers++;
  });
  server = await listen({ port: 0, accept: (session) => grpc.accept(session) });
  const client = connectHttp2(`http://127.0.0.1:${server.port}`);
  const message = encodeFramed(WatchRequest, { cancelRequest: { watchId: 1 } });
  const streams = Array.from({ length: 10 }, () =>
    client.request({
      ':method': 'POST',
      ':path': WatchService.Watch.path,
      'content-type': 'application/grpc',
      te: 'trailers',
    }),
  );
  for (const stream of streams) stream.write(message.subarray(0, -1));
  await new Promise((resolve) => client.ping(resolve));
  expect(handlers).toBe(0);
  streams[0]!.write(message.subarray(-1));
  await eventually(() => handlers > 0, 'the handler');
  expect(handlers).toBe(1);
  client.destroy();
});

test('slow requests end a turn after a few frames, however short they are', async () => {
  const clock = new ManualClock();
  const grpc = new GrpcServer();
  let [total, inTurn, most] = [0, 0, 0];
  server = await listen({
    port: 0,
    clock,
    accept: (session) => {
      const handler = grpc.accept(session);
      const onHeaders: typeof handler.onHeaders = (...given) => {
        if (inTurn++ === 0) setImmediate(() => (inTurn = 0));
        [total, most] = [total + 1, Math.max(most, inTurn)];
        clock.skip(1);
        handler.onHeaders(...given);
      };
      return { ...handler, onHeaders };
    },
  });
  const sockets = sendBursts();
  await eventually(() => total === 2 * requests.length, 'all requests');
  for (const socket of sockets) socket.destroy();
  expect(most).toBeLessThan(70);
});
