/** Tests backpressure when a client sends many requests without reading the responses. */
import { once } from 'node:events';
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect as connectHttp2,
  type IncomingHttpHeaders,
} from 'node:http2';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { eventually } from '../../../../../test/support/waiting.ts';
import { text, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { encodeFramed } from '../messages/codec.ts';
import { PutRequest, RangeRequest } from '../messages/gen/rpc.ts';
import { KVService } from '../messages/methods.ts';
import { GrpcClient } from './client/grpc-client.ts';
import { ClientMemoryBudget } from './limits/client-memory-budget.ts';
import { GrpcServer } from './server/grpc-server.ts';
import { type Http2Server, listen } from './server/server.ts';
import type { ServerSession } from './server/server-session.ts';

const MIB = 2 ** 20;
const LARGE = { kvs: [{ key: utf8('k'), value: new Uint8Array(MIB) }] };

let server: Http2Server;
let client: ClientHttp2Session;
let session: ServerSession;
/** The keys of the puts that the handler has received, in order. */
let begun: string[];

beforeEach(async () => {
  begun = [];
  const clock = new ManualClock();
  const grpc = new GrpcServer();
  grpc.unary(KVService.Range, () => LARGE);
  grpc.unary(KVService.Put, async ({ key }) => {
    begun.push(text(key));
    clock.advance(1);
    return {};
  });
  server = await listen({
    port: 0,
    clock,
    // 8 MiB of answers, and 5 MiB of requests.
    budget: new ClientMemoryBudget((13 * MIB) / 0.75),
    accept: (accepted) => {
      session = accepted;
      return grpc.accept(accepted);
    },
  });
  client = connectHttp2(`http://127.0.0.1:${server.port}`, { settings: { initialWindowSize: 0 } });
  client.on('error', () => {});
  // Slightly more than the 8 MiB that may wait.
  const range = encodeFramed(RangeRequest, { key: utf8('k') });
  for (let i = 0; i < 8; i++) await answered(ask('Range', range));
});

afterEach(async () => {
  client.destroy();
  await server.close();
});

function ask(name: string, framed: Uint8Array, headers: object = {}): ClientHttp2Stream {
  const stream = client.request({
    ':method': 'POST',
    ':path': `/etcdserverpb.KV/${name}`,
    'content-type': 'application/grpc',
    te: 'trailers',
    ...headers,
  });
  stream.on('error', () => {});
  stream.resume();
  stream.end(framed);
  return stream;
}

function put(key: string, bytes = 0, headers = {}): ClientHttp2Stream {
  const request = { key: utf8(key), value: new Uint8Array(bytes) };
  return ask('Put', encodeFramed(PutRequest, request), headers);
}

/** The headers of the answer. Flow control does not delay them. */
function answered(stream: ClientHttp2Stream): Promise<IncomingHttpHeaders> {
  return new Promise((resolve) => stream.once('response', resolve));
}

/** Resolves when the server has received everything that was sent before. */
function barrier(): Promise<void> {
  return new Promise((resolve) => client.ping(() => resolve()));
}

function read(): void {
  client.setLocalWindowSize(64 * MIB);
  client.settings({ initialWindowSize: 2 * MIB });
}

it('begins waiting requests in order', async () => {
  const calls = ['a', 'b', 'c'].map((key) => put(key));
  await barrier();
  expect([session.isCongested, session.waiting, begun]).toEqual([true, 3, []]);
  read();
  calls.push(put('d'));
  await Promise.all(calls.map(answered));
  expect(begun).toEqual(['a', 'b', 'c', 'd']);
  expect([session.isCongested, session.waiting]).toEqual([false, 0]);
});

it('begins many waiting requests in several turns of the event loop', async () => {
  const calls = Array.from({ length: 300 }, (_, i) => put(String(i)));
  await barrier();
  expect(session.waiting).toBe(300);
  const afterTurns = [0];
  const nextTurn = (): void => {
    afterTurns.push(begun.length);
    if (begun.length < 300) setImmediate(nextTurn);
  };
  nextTurn();
  read();
  await Promise.all(calls.map(answered));
  const perTurn = afterTurns.map((count, i) => count - (afterTurns[i - 1] ?? 0));
  expect(Math.max(...perTurn)).toBeLessThanOrEqual(128);
});

it('drops waiting calls that pass their deadline or are cancelled', async () => {
  const late = Array.from({ length: 20 }, (_, i) =>
    put(`late ${i}`, 100, { 'grpc-timeout': '1m' }),
  );
  const ends = await Promise.all(late.map(answered));
  expect(new Set(ends.map((end) => end['grpc-status']))).toEqual(new Set(['4']));
  expect(session.waiting).toBe(0);
  const given = Array.from({ length: 20 }, (_, i) => put(`given up ${i}`));
  await barrier();
  expect(session.waiting).toBe(20);
  for (const stream of given) stream.close(8);
  await barrier();
  expect(session.waiting).toBe(0);
  read();
  await answered(put('last'));
  expect(begun).toEqual(['last']);
});

it('keeps little memory for unread answers, and completes them when the client reads', async () => {
  const grpc = new GrpcServer();
  // Async, so that all calls begin before the first answer.
  grpc.unary(KVService.Range, async () => LARGE);
  let asking: ServerSession | undefined;
  const other = await listen({
    port: 0,
    accept: (accepted) => {
      asking = accepted;
      return grpc.accept(accepted);
    },
  });
  client.destroy();
  client = connectHttp2(`http://127.0.0.1:${other.port}`, { settings: { initialWindowSize: 0 } });
  await once(client, 'connect');
  const range = encodeFramed(RangeRequest, { key: utf8('k') });
  const calls = Array.from({ length: 30 }, () => ask('Range', range));
  const sizes = calls.map(async (stream) => {
    let bytes = 0;
    stream.on('data', (chunk: Buffer) => {
      bytes += chunk.length;
    });
    await once(stream, 'end');
    return bytes;
  });
  await eventually(() => asking?.isBacklogged === true, 'much to be unread');
  await barrier();
  expect(asking!.connection.queuedBytes).toBeLessThan(10 * MIB);
  read();
  for (const bytes of await Promise.all(sizes)) expect(bytes).toBeGreaterThan(MIB);
  client.destroy();
  await other.close();
});

it('counts waiting requests once, and refuses those beyond the budget', async () => {
  const answers: Promise<IncomingHttpHeaders>[] = [];
  for (let i = 0; i < 4; i++) {
    answers.push(answered(put(String(i), MIB)));
    await eventually(() => session.waiting === i + 1, 'it waits');
  }
  const refused = await answered(put('too much', MIB));
  expect([refused['grpc-status'], session.waiting]).toEqual(['8', 4]);
  read();
  for (const answer of await Promise.all(answers)) expect(answer['grpc-status']).toBeUndefined();
  expect(begun).toEqual(['0', '1', '2', '3']);
});

it('sends a single answer that is larger than the whole budget', async () => {
  const grpc = new GrpcServer();
  const kvs = Array(700_000).fill({ key: utf8('k') });
  grpc.unary(KVService.Range, () => ({ kvs }));
  const other = await listen({ port: 0, accept: (accepted) => grpc.accept(accepted) });
  const reader = new GrpcClient({ port: other.port, messageBytesMax: 64 * MIB });
  const answer = await reader.unary(KVService.Range, { key: utf8('k') });
  expect(answer.kvs).toHaveLength(700_000);
  reader.destroy();
  await other.close();
});
