/** Tests each client limit just below, at, and just above its threshold. */
import { once } from 'node:events';
import { type IncomingMessage, request } from 'node:http';
import { type ClientHttp2Stream, connect as connectHttp2 } from 'node:http2';
import { connect, type Socket } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { eventually } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { PREFACE } from '../../wire/http2/frame.ts';
import { decode, encode, encodeFramed } from '../../wire/messages/codec.ts';
import {
  CompareTarget,
  PutRequest,
  WatchRequest,
  WatchResponse,
} from '../../wire/messages/gen/rpc.ts';
import { toJson } from '../../wire/messages/json.ts';
import { HealthService, KVService, WatchService } from '../../wire/messages/methods.ts';
import {
  attachedStatus,
  INVALID_ARGUMENT,
  RESOURCE_EXHAUSTED,
} from '../../wire/messages/status.ts';
import { GrpcClient } from '../../wire/net/client/grpc-client.ts';
import { type RunningServer, type ServeOptions, serve } from '../serve.ts';
import { parseConnectionLimit } from './descriptors.ts';

let kv: Kv;
const cleanups: (() => unknown)[] = [];

beforeEach(async () => {
  kv = await openMemoryKv();
});

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
  await kv.close();
});

async function serving(options: Partial<ServeOptions> = {}): Promise<RunningServer> {
  const server = await serve({ kv, listen: { port: 0 }, ...options });
  cleanups.push(() => server.close());
  return server;
}

function clientOf({ port }: RunningServer): GrpcClient {
  const client = new GrpcClient({ port, deadlineMs: 30_000 });
  cleanups.push(() => client.destroy());
  return client;
}

function refusal(call: Promise<unknown>): Promise<unknown> {
  return call.then(
    () => 'done',
    (error: unknown) => attachedStatus(error),
  );
}

/** Returns a put whose encoded message has this length. */
function putOf(bytes: number): { key: Uint8Array; value: Uint8Array } {
  const key = utf8('a');
  const value = new Uint8Array(bytes);
  const over = encode(PutRequest, { key, value }).length - bytes;
  const put = { key, value: value.subarray(0, bytes - over) };
  if (encode(PutRequest, put).length !== bytes) throw new Error(`no put has ${bytes} bytes`);
  return put;
}

describe('the size of a request', () => {
  test('a message at the limit is accepted, one more byte is refused', async () => {
    const messageBytesMax = 10_000;
    const client = clientOf(await serving({ messageBytesMax }));
    for (const bytes of [messageBytesMax - 1, messageBytesMax]) {
      expect(await refusal(client.unary(KVService.Put, putOf(bytes)))).toBe('done');
    }
    expect(await refusal(client.unary(KVService.Put, putOf(messageBytesMax + 1)))).toEqual({
      code: RESOURCE_EXHAUSTED,
      message: `received message larger than max (${messageBytesMax + 1} vs. ${messageBytesMax})`,
    });
    // The connection stays open.
    expect(await refusal(client.unary(KVService.Put, putOf(100)))).toBe('done');
  });

  test('the store accepts keys and values of 1.5 MiB together', async () => {
    const client = clientOf(await serving());
    const max = kv.capabilities.requestBytesMax;
    expect(max).toBe(1.5 * 2 ** 20);
    const put = (bytes: number): Promise<unknown> =>
      refusal(client.unary(KVService.Put, { key: utf8('a'), value: new Uint8Array(bytes - 1) }));
    expect([await put(max - 1), await put(max)]).toEqual(['done', 'done']);
    expect(await put(max + 1)).toEqual({
      code: INVALID_ARGUMENT,
      message: 'etcdserver: request is too large',
    });
  });

  test('the limit for a body of the JSON gateway is twice as high', async () => {
    const messageBytesMax = 10_000;
    const { port } = await serving({ messageBytesMax });
    const put = toJson(PutRequest, { key: utf8('a'), value: utf8('v') });
    const post = (bytes: number): Promise<Response> =>
      fetch(`http://127.0.0.1:${port}/v3/kv/put`, { method: 'POST', body: put.padEnd(bytes) });
    for (const bytes of [2 * messageBytesMax - 1, 2 * messageBytesMax]) {
      expect((await post(bytes)).status).toBe(200);
    }
    const refused = await post(2 * messageBytesMax + 1);
    expect(refused.status).toBe(400);
    expect(await refused.json()).toMatchObject({ message: 'etcdserver: request is too large' });
  });
});

describe('a body that never ends', () => {
  test('gets a response over HTTP/1.1, and the connection is closed', async () => {
    const { port } = await serving({ messageBytesMax: 10_000 });
    const sent = request({
      host: '127.0.0.1',
      port,
      path: '/v3/kv/put',
      method: 'POST',
      agent: false,
    });
    cleanups.push(() => sent.destroy());
    sent.on('error', () => {});
    sent.write('x'.repeat(30_000));
    const [response] = (await once(sent, 'response')) as [IncomingMessage];
    expect(response.statusCode).toBe(400);
    response.resume();
    // The client still sends; the server closes the connection.
    await once(sent, 'close');
  });
});

describe('the size of a transaction', () => {
  test('each list can have as many operations as the store accepts', async () => {
    const client = clientOf(await serving());
    const max = kv.capabilities.operationsMax;
    expect(max).toBe(128);
    const puts = (count: number): object[] =>
      Array.from({ length: count }, (_, i) => ({ requestPut: { key: utf8(`k${i}`) } }));
    const compares = (count: number): object[] =>
      Array.from({ length: count }, (_, i) => ({
        key: utf8(`c${i}`),
        target: CompareTarget.CREATE,
      }));
    const lists = [
      (count: number) => ({ success: puts(count) }),
      (count: number) => ({ failure: puts(count) }),
      (count: number) => ({ compare: compares(count) }),
    ];
    for (const list of lists) {
      for (const count of [max - 1, max]) {
        expect(await refusal(client.unary(KVService.Txn, list(count)))).toBe('done');
      }
      expect(await refusal(client.unary(KVService.Txn, list(max + 1)))).toEqual({
        code: INVALID_ARGUMENT,
        message: 'etcdserver: too many operations in txn request',
      });
    }
  });
});

/** Opens a connection. `refused` tells whether the server closed it without a response. */
async function openSocket(port: number): Promise<{ socket: Socket; refused: boolean }> {
  const socket = connect(port, '127.0.0.1');
  cleanups.push(() => socket.destroy());
  socket.on('error', () => {});
  await once(socket, 'connect');
  const closed = once(socket, 'close').then(() => true);
  socket.write('GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n');
  const answered = once(socket, 'data').then(() => false);
  answered.catch(() => {});
  return { socket, refused: await Promise.race([closed, answered]) };
}

describe('connections and streams', () => {
  test.each([
    { what: 'in total', limit: { maxConnections: 3 } },
    { what: 'from one address', limit: { maxConnectionsPerAddress: 3 } },
  ])('the number of connections $what is limited until one is closed', async ({ limit }) => {
    const server = await serving(limit);
    const three = [];
    for (let i = 0; i < 3; i++) three.push(await openSocket(server.port));
    expect(three.map(({ refused }) => refused)).toEqual([false, false, false]);
    expect((await openSocket(server.port)).refused).toBe(true);
    three[0]!.socket.destroy();
    await eventually(async () => !(await openSocket(server.port)).refused, 'room for another');
  });

  test('the number of connections leaves file descriptors for the store', () => {
    const limits =
      'Limit     Soft Limit   Hard Limit   Units\nMax open files   400   400   files\n';
    expect(parseConnectionLimit(limits)).toBe(336);
    expect(parseConnectionLimit(limits, 64)).toBe(272);
    expect(parseConnectionLimit('')).toBe(Number.POSITIVE_INFINITY);
  });

  test('the number of streams on a connection is limited until one ends', async () => {
    const server = await serving();
    const client = clientOf(server);
    const max = 4_096;
    let answered = 0;
    const open = (): { cancel(): void } => {
      const call = client.stream(HealthService.Watch, {
        listener: { onMessage: () => void answered++, onEnd: () => {} },
      });
      call.send({ service: '' });
      call.halfClose();
      return call;
    };
    const calls = Array.from({ length: max + 1 }, open);
    await eventually(() => answered >= max, 'as many answers as there may be streams');
    // If the last stream had started, its response would arrive before that of this request.
    await clientOf(server).unary(KVService.Range, { key: utf8('a') });
    expect(answered).toBe(max);
    calls[0]!.cancel();
    await eventually(() => answered === max + 1, 'the last stream');
  });

  test('the limit for streams is in the HTTP/2 settings', async () => {
    const server = await serving();
    const session = connectHttp2(`http://127.0.0.1:${server.port}`);
    cleanups.push(() => session.destroy());
    const [settings] = (await once(session, 'remoteSettings')) as [
      { maxConcurrentStreams?: number },
    ];
    expect(settings.maxConcurrentStreams).toBe(4_096);
  });
});

test('a long read ends when its client leaves', async () => {
  let signal: AbortSignal | undefined;
  const { synchronous: _synchronous, ...slow } = kv;
  const reading: Kv = {
    ...slow,
    range: (request, options) => {
      if (request.key[0] !== 0x61) return kv.range(request, options);
      signal = options?.signal;
      return new Promise(() => {});
    },
  };
  const client = clientOf(await serving({ kv: reading }));
  const read = refusal(client.unary(KVService.Range, { key: utf8('a') }));
  await eventually(() => signal !== undefined, 'the read');
  expect(signal?.aborted).toBe(false);
  client.destroy();
  await read;
  await eventually(() => signal?.aborted === true, 'its end');
});

describe('time', () => {
  test.each([
    { what: 'nothing', sent: '' },
    { what: 'half a preface', sent: Buffer.from(PREFACE.subarray(0, 10)) },
    { what: 'a preface and no settings', sent: Buffer.from(PREFACE) },
  ])('a client that sends $what is disconnected after ten seconds', async ({ sent }) => {
    const clock = new ManualClock();
    const server = await serving({ clock });
    const socket = connect(server.port, '127.0.0.1');
    cleanups.push(() => socket.destroy());
    socket.on('error', () => {});
    socket.resume();
    let closed = false;
    const end = once(socket, 'close').then(() => {
      closed = true;
    });
    await once(socket, 'connect');
    if (sent.length > 0) socket.write(sent);
    await eventually(
      async () => (await server.metrics!.render()).includes('holdfast_connections 1'),
      'the connection',
    );
    clock.advance(9_000);
    await clientOf(server).unary(KVService.Range, { key: utf8('a') });
    expect(closed).toBe(false);
    await eventually(() => {
      clock.advance(1_000);
      return closed;
    }, 'the connection to be closed');
    await end;
  });

  test('a connection gets GOAWAY after half an hour without a call', async () => {
    const clock = new ManualClock();
    const server = await serving({ clock });
    const [idle, busy] = [connectHttp2(server.url), connectHttp2(server.url)];
    cleanups.push(
      () => idle.destroy(),
      () => busy.destroy(),
    );
    for (const session of [idle, busy]) {
      await once(session, 'remoteSettings');
    }
    const stream = busy.request(grpcHeaders(WatchService.Watch.path));
    stream.write(encodeFramed(WatchRequest, { createRequest: { key: utf8('a') } }));
    await once(stream, 'data');
    let isIdleClosed = false;
    idle.once('goaway', () => {
      isIdleClosed = true;
    });
    let isBusyClosed = false;
    busy.once('goaway', () => {
      isBusyClosed = true;
    });
    // In steps shorter than the keepalive timeout, so that each ping gets its response.
    const pass = async (seconds: number): Promise<void> => {
      for (let passed = 0; passed < seconds; passed += 10) {
        clock.advance(10_000);
        await pause(2);
      }
    };
    await pass(29 * 60);
    expect(isIdleClosed).toBe(false);
    await pass(2 * 60);
    await eventually(() => isIdleClosed, 'the GOAWAY of the idle connection');
    expect(isBusyClosed).toBe(false);
  });
});

function grpcHeaders(path: string): Record<string, string> {
  return { ':method': 'POST', ':path': path, 'content-type': 'application/grpc', te: 'trailers' };
}

describe('watches of clients that do not read', () => {
  const WATCHERS = 20;
  const EVENTS = 400;
  const VALUE_BYTES = 20_000;
  /** Memory of all unread events, if it had no limit. */
  const UNBOUNDED_BYTES = WATCHERS * EVENTS * VALUE_BYTES;

  test('take little memory, and get every event when the clients continue to read', async () => {
    const server = await serving();
    const streams: ClientHttp2Stream[] = [];
    for (let i = 0; i < WATCHERS; i++) {
      const session = connectHttp2(server.url);
      cleanups.push(() => session.destroy());
      const stream = session.request(grpcHeaders(WatchService.Watch.path));
      stream.write(encodeFramed(WatchRequest, { createRequest: { key: utf8('a') } }));
      await once(stream, 'response');
      streams.push(stream);
    }
    const before = process.memoryUsage().arrayBuffers;
    for (let i = 0; i < EVENTS; i++) {
      const value = new Uint8Array(VALUE_BYTES).fill(i % 251);
      await kv.txn({ success: [{ type: 'put', key: utf8('a'), value }] });
    }
    // Other clients are served in the meantime.
    await clientOf(server).unary(KVService.Range, { key: utf8('a'), countOnly: true });
    const grown = process.memoryUsage().arrayBuffers - before;
    // About 38 MB, the store's own included, against 178 MB without the bound.
    expect(grown).toBeLessThan(UNBOUNDED_BYTES / 2);
    const received = await Promise.all(streams.map((stream) => countEvents(stream, EVENTS)));
    expect(received).toEqual(Array.from({ length: WATCHERS }, () => EVENTS));
  });

  test('get every event also from the JSON gateway', async () => {
    const { url } = await serving();
    const body = JSON.stringify({ create_request: { key: Buffer.from('a').toString('base64') } });
    const response = await fetch(`${url}/v3/watch`, { method: 'POST', body });
    const lines = response.body!.pipeThrough(new TextDecoderStream()).getReader();
    expect((await lines.read()).value).toContain('"created":true');
    for (let i = 0; i < EVENTS; i++) {
      const value = new Uint8Array(VALUE_BYTES).fill(i % 251);
      await kv.txn({ success: [{ type: 'put', key: utf8('a'), value }] });
    }
    const parts: string[] = [];
    for (let ends = 0; ends < EVENTS; ) {
      const part = (await lines.read()).value ?? '';
      parts.push(part);
      ends += part.split('\n').length - 1;
    }
    const versions = parts
      .join('')
      .trim()
      .split('\n')
      .map(
        (line) =>
          (JSON.parse(line) as { result: { events: { kv: { version: string } }[] } }).result,
      );
    const seen = versions.flatMap(({ events }) => events.map(({ kv }) => Number(kv.version)));
    expect(seen).toEqual(Array.from({ length: EVENTS }, (_, i) => i + 1));
    await lines.cancel();
  });
});

/** Reads events until there are `count`, and checks that none is missing. */
async function countEvents(stream: ClientHttp2Stream, count: number): Promise<number> {
  let parts: Buffer[] = [];
  let heldBytes = 0;
  let neededBytes = 5;
  let received = 0;
  let revision = 0;
  for await (const chunk of stream as AsyncIterable<Buffer>) {
    parts.push(chunk);
    heldBytes += chunk.length;
    // A message has many chunks. Joining them after each one would copy gigabytes.
    if (heldBytes < neededBytes) continue;
    let held = Buffer.concat(parts);
    for (;;) {
      neededBytes = held.length < 5 ? 5 : 5 + held.readUInt32BE(1);
      if (held.length < neededBytes) break;
      const { events } = decode(WatchResponse, held.subarray(5, neededBytes));
      held = held.subarray(neededBytes);
      for (const { kv } of events) {
        if (revision !== 0 && kv!.modRevision !== revision + 1) throw new Error('a gap');
        revision = kv!.modRevision;
        received++;
      }
    }
    parts = [held];
    heldBytes = held.length;
    if (received >= count) break;
  }
  return received;
}
