/** Tests that large requests and responses arrive completely, even with a slow reader or a small memory budget. */
import { once } from 'node:events';
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect as connectHttp2,
  constants,
  type Settings,
} from 'node:http2';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { eventually } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { prefixRange } from '../../kv/model/range.ts';
import { encodeFramed } from '../../wire/messages/codec.ts';
import { PutRequest, RangeRequest, WatchRequest } from '../../wire/messages/gen/rpc.ts';
import { KVService, WatchService } from '../../wire/messages/methods.ts';
import { GrpcClient } from '../../wire/net/client/grpc-client.ts';
import { type RunningServer, serve } from '../serve.ts';

const MIB = 2 ** 20;
const VALUE = new Uint8Array(MIB);

let kv: Kv;
let server: RunningServer;
const cleanups: (() => unknown)[] = [];

beforeEach(async () => {
  kv = await openMemoryKv();
  server = await serve({ kv, listen: { port: 0 } });
});

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
  await server.close();
  await kv.close();
});

function clientOf(messageBytesMax: number): GrpcClient {
  const client = new GrpcClient({ port: server.port, deadlineMs: 60_000, messageBytesMax });
  cleanups.push(() => client.destroy());
  return client;
}

/** Writes values of 1 MiB directly to the store. */
async function fill(keys: number): Promise<void> {
  for (let i = 0; i < keys; i++) {
    await kv.txn({ success: [{ type: 'put', key: utf8(`k/${i}`), value: VALUE }] });
  }
}

const { key, end: rangeEnd } = prefixRange(utf8('k/'));

function call(session: ClientHttp2Session, method: string): ClientHttp2Stream {
  return session.request({
    ':method': 'POST',
    ':path': `/etcdserverpb.${method}`,
    'content-type': 'application/grpc',
    te: 'trailers',
  });
}

/** Resolves when the server has read everything that was sent before. */
function barrier(session: ClientHttp2Session): Promise<void> {
  return new Promise((resolve) => session.ping(() => resolve()));
}

function connectRaw(port = server.port, settings: Settings = {}): ClientHttp2Session {
  // With its default of 10 MB, Node.js resets streams while it has more than that to send.
  const session = connectHttp2(`http://127.0.0.1:${port}`, { settings, maxSessionMemory: 200 });
  cleanups.push(() => session.destroy());
  return session;
}

/** The flow-control window of this connection is zero until `startReading`. */
function connectStalled(port?: number): ClientHttp2Session {
  return connectRaw(port, { initialWindowSize: 0 });
}

function startReading(session: ClientHttp2Session): void {
  session.setLocalWindowSize(64 * MIB);
  session.settings({ initialWindowSize: 2 * MIB });
}

test('concurrent large responses arrive completely', async () => {
  const client = clientOf(16 * MIB);
  await fill(12);
  const answers = Array.from({ length: 8 }, () => client.unary(KVService.Range, { key, rangeEnd }));
  for (const { kvs } of await Promise.all(answers)) {
    expect(kvs.map(({ value }) => value.length)).toEqual(Array(12).fill(MIB));
  }
});

test('many large puts with interleaved frames all succeed', async () => {
  const session = connectRaw();
  const framed = encodeFramed(PutRequest, { key: utf8('k/0'), value: new Uint8Array(1.4 * MIB) });
  // The frames interleave, so the server buffers all 60 requests (84 MiB) at once.
  const statuses = Array.from({ length: 60 }, async () => {
    const stream = call(session, 'KV/Put');
    stream.resume();
    const status = new Promise((resolve) => {
      // A refusal has its status in the headers.
      stream.once(
        'response',
        (headers) => headers['grpc-status'] && resolve(headers['grpc-status']),
      );
      stream.once('trailers', (trailers) => resolve(trailers['grpc-status']));
    });
    stream.end(framed);
    return await status;
  });
  expect(new Set(await Promise.all(statuses))).toEqual(new Set(['0']));
});

test('a streamed range has messages of limited size', async () => {
  const client = clientOf(16 * MIB);
  await fill(4);
  const stream = client.stream(KVService.RangeStream);
  stream.send({ key, rangeEnd });
  stream.halfClose();
  const counts: number[] = [];
  for await (const { rangeResponse } of stream.responses()) {
    counts.push(rangeResponse!.kvs.length);
  }
  expect(counts).toEqual([1, 1, 1, 1]);
});

describe('a watch from an early revision', () => {
  async function watchAll(fragment: boolean): Promise<{ largest: number; revisions: number[] }> {
    const client = clientOf(64 * MIB);
    await fill(24);
    const watch = client.stream(WatchService.Watch);
    watch.send({ createRequest: { key, rangeEnd, startRevision: 1, fragment } });
    // A second watch on the stream is created while the first still has many events to send.
    watch.send({ createRequest: { key: utf8('other') } });
    const revisions: number[] = [];
    let largest = 0;
    for await (const { events } of watch.responses()) {
      revisions.push(...events.map(({ kv }) => kv!.modRevision));
      const bytes = events.reduce((sum, { kv }) => sum + kv!.value.length, 0);
      largest = Math.max(largest, bytes);
      if (revisions.length === 24) break;
    }
    return { largest, revisions };
  }

  test('gets all events, in messages of limited size', async () => {
    const { largest, revisions } = await watchAll(false);
    expect(revisions).toEqual([...revisions].sort((a, b) => a - b));
    expect(new Set(revisions).size).toBe(24);
    // A batch of past events ends after 16 MiB, so it can exceed that by one value.
    expect(largest).toBeLessThanOrEqual(17 * MIB);
  });

  test('gets all events on a stream with other watches, although the client reads slowly', async () => {
    await fill(12);
    const session = connectRaw();
    const stream = call(session, 'Watch/Watch');
    const createWatch = async (createRequest: object): Promise<void> => {
      stream.write(encodeFramed(WatchRequest, { createRequest }));
      await barrier(session);
    };
    await createWatch({ key: utf8('live') });
    // This event exceeds the flow-control window, so part of it is still queued when the replay starts.
    await clientOf(MIB).unary(KVService.Put, { key: utf8('live'), value: new Uint8Array(100_000) });
    await barrier(session);
    await createWatch({ key, rangeEnd, startRevision: 1 });
    await createWatch({ key: utf8('third') });
    let bytes = 0;
    for await (const chunk of stream) {
      bytes += (chunk as Buffer).length;
      if (bytes > 12 * MIB + 100_000) break;
    }
    expect(bytes).toBeGreaterThan(12 * MIB + 100_000);
    expect(session.destroyed).toBe(false);
  });

  test('catches up on each of four stalled streams once the client reads', async () => {
    await fill(12);
    const session = connectStalled();
    await once(session, 'connect');
    const framedRequest = encodeFramed(WatchRequest, {
      createRequest: { key, rangeEnd, startRevision: 1 },
    });
    const received = Array.from({ length: 4 }, () => {
      const stream = call(session, 'Watch/Watch');
      stream.write(framedRequest);
      let bytes = 0;
      return new Promise<void>((resolve) => {
        stream.on('data', (chunk: Buffer) => {
          bytes += chunk.length;
          if (bytes > 12 * MIB) resolve();
        });
      });
    });
    await barrier(session);
    startReading(session);
    await Promise.all(received);
  });

  test('gets all events in fragments', async () => {
    const { largest, revisions } = await watchAll(true);
    expect(new Set(revisions).size).toBe(24);
    expect(largest).toBeLessThanOrEqual(2 * MIB);
  });
});

describe('for a client that reads nothing', () => {
  interface Read {
    readonly stream: ClientHttp2Stream;
    /** Resolves with the response headers, which do not wait for flow control. */
    readonly headersReceived: Promise<void>;
    readonly totalBytes: Promise<number>;
  }

  let responsesStarted = 0;

  function startRead(session: ClientHttp2Session): Read {
    const stream = call(session, 'KV/Range');
    stream.end(encodeFramed(RangeRequest, { key: utf8('k/0') }));
    let bytes = 0;
    stream.on('data', (chunk: Buffer) => {
      bytes += chunk.length;
    });
    stream.on('error', () => {});
    const headersReceived = new Promise<void>((resolve) =>
      stream.once('response', () => resolve()),
    );
    void headersReceived.then(() => responsesStarted++);
    const totalBytes = new Promise<number>((resolve) => stream.once('close', () => resolve(bytes)));
    return { stream, headersReceived, totalBytes };
  }

  test('new range requests wait until the client reads, and cancelling one does not hold up the others', async () => {
    await fill(1);
    const session = connectStalled();
    const first: Read[] = [];
    // Eight unread responses of just over 1 MiB exceed the limit of 8 MiB, so later requests wait.
    for (let i = 0; i < 8; i++) {
      first.push(startRead(session));
      await first[i]!.headersReceived;
    }
    const later = Array.from({ length: 10 }, () => startRead(session));
    await barrier(session);
    expect(responsesStarted).toBe(8);
    later.pop()!.stream.close(constants.NGHTTP2_CANCEL);
    await barrier(session);
    startReading(session);
    const sizes = await Promise.all([...first, ...later].map(({ totalBytes }) => totalBytes));
    expect(sizes.every((bytes) => bytes > MIB)).toBe(true);
    expect(responsesStarted).toBe(17);
  });
});

test.each([
  ['ranges', KVService.Range, { key, rangeEnd }],
  ['transactions', KVService.Txn, { success: [{ requestRange: { key, rangeEnd } }] }],
] as const)('a client that reads slowly gets the answers of all its %s', async (...kind) => {
  const [, method, request] = kind;
  await fill(12);
  const small = await serve({ kv, listen: { port: 0 }, clientMemoryBytesMax: 48 * MIB });
  cleanups.push(() => small.close());
  const session = connectStalled(small.port);
  const streams = Array.from({ length: 10 }, () => {
    const stream = call(session, method.path.replace('/etcdserverpb.', ''));
    stream.end(encodeFramed(method.request as typeof RangeRequest, request as object));
    return stream;
  });
  await Promise.race(streams.map((stream) => once(stream, 'response')));
  startReading(session);
  const areComplete = streams.map(async (stream) => {
    let bytes = 0;
    for await (const chunk of stream) bytes += (chunk as Buffer).length;
    return bytes > 12 * MIB;
  });
  expect(await Promise.all(areComplete)).toEqual(new Array(10).fill(true));
});

describe('an answer that is larger than the budget for all clients', () => {
  const SMALL_BUDGET = 4 * MIB;

  async function serveSmall(): Promise<RunningServer> {
    await fill(12);
    const small = await serve({
      kv,
      listen: { port: 0 },
      clientMemoryBytesMax: SMALL_BUDGET,
    });
    cleanups.push(() => small.close());
    return small;
  }

  test('arrives completely, by gRPC and as JSON', async () => {
    const { port } = await serveSmall();
    const client = new GrpcClient({ port, deadlineMs: 60_000, messageBytesMax: 16 * MIB });
    cleanups.push(() => client.destroy());
    const { kvs } = await client.unary(KVService.Range, { key, rangeEnd });
    expect(kvs).toHaveLength(12);
    const body = JSON.stringify({ key: btoa('k/'), range_end: btoa('k0') });
    const response = await fetch(`http://127.0.0.1:${port}/v3/kv/range`, { method: 'POST', body });
    expect(((await response.json()) as { kvs: unknown[] }).kvs).toHaveLength(12);
  });

  test('is buffered for only one stalled connection, and the others are closed', async () => {
    const { port } = await serveSmall();
    const open = new Set<ClientHttp2Session>();
    const readNothing = async (): Promise<void> => {
      const session = connectStalled(port);
      open.add(session);
      const closed = new Promise<void>((resolve) => session.once('close', resolve));
      void closed.then(() => open.delete(session));
      session.on('error', () => {});
      const stream = call(session, 'KV/Range');
      stream.on('error', () => {});
      stream.end(encodeFramed(RangeRequest, { key, rangeEnd }));
      await Promise.race([closed, once(stream, 'response')]);
    };
    for (let i = 0; i < 3; i++) await readNothing();
    await eventually(() => open.size === 1, 'the other connections to be closed');
  });
});

test('a put is answered while a long range stream on the same connection is unread', async () => {
  await fill(40);
  const session = connectHttp2(`http://127.0.0.1:${server.port}`);
  cleanups.push(() => session.close());
  const range = call(session, 'KV/RangeStream');
  range.end(encodeFramed(RangeRequest, { key, rangeEnd }));
  await once(range, 'readable');
  const put = call(session, 'KV/Put');
  put.end(encodeFramed(PutRequest, { key: utf8('other') }));
  let hasResponse = false;
  put.on('response', () => (hasResponse = true)).resume();
  await eventually(() => hasResponse, 'the answer to the put', 10_000);
  await once(range.resume(), 'close');
});

test.each(['cancels its stalled streams', 'closes its connection'])(
  'queued range streams do not all start at once when the client %s',
  async (how) => {
    const QUEUED_READS = 300;
    await fill(1);
    let reads = 0;
    const { kvCalls: service } = server.backend;
    const range = service.range.bind(service);
    service.range = (...given) => {
      reads++;
      return range(...given);
    };
    const session = connectStalled();
    session.on('error', () => {});
    const read = (): ClientHttp2Stream =>
      call(session, 'KV/RangeStream')
        .on('error', () => {})
        .end(encodeFramed(RangeRequest, { key: utf8('k/0') }));
    const settle = async (): Promise<void> => {
      await barrier(session);
      await pause(50);
    };
    await once(session, 'connect');
    const unread: ClientHttp2Stream[] = [];
    // Send reads until one of them has to wait.
    while (reads === unread.length && unread.length < QUEUED_READS) {
      unread.push(read());
      await settle();
    }
    for (let i = 0; i < QUEUED_READS; i++) read();
    await settle();
    const before = reads;
    expect(before).toBeLessThan(QUEUED_READS / 2);

    if (how === 'closes its connection') session.destroy();
    else for (const stream of unread) stream.close(constants.NGHTTP2_CANCEL);
    await pause(1_000);

    expect(reads - before).toBeLessThan(QUEUED_READS / 2);
  },
);
