/** Tests the gRPC client against a server that's scripted frame by frame. */
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { createServer } from 'node:tls';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { eventually } from '../../../../../../test/support/waiting.ts';
import { type Bytes, concatBytes } from '../../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../../holdfast/src/base/clock.ts';
import { AsyncQueue } from '../../../base/queue.ts';
import { frameMessage, PREFIX_BYTES } from '../../grpc/message-reader.ts';
import { RESPONSE_HEADERS } from '../../grpc/request.ts';
import { OK_TRAILERS } from '../../grpc/status.ts';
import { CANCEL, ENHANCE_YOUR_CALM, INTERNAL_ERROR, REFUSED_STREAM } from '../../http2/errors.ts';
import type { HeaderList } from '../../http2/headers.ts';
import type { Stream } from '../../http2/stream.ts';
import { encodeFramed } from '../../messages/codec.ts';
import { LeaseService } from '../../messages/methods.ts';
import { listen } from '../server/server.ts';
import { GrpcClient, type GrpcClientOptions } from './grpc-client.ts';

const { LeaseGrant: UNARY, LeaseKeepAlive: STREAMING } = LeaseService;
/** A valid response of both methods. */
const MESSAGE = encodeFramed(UNARY.response, { ID: 7n });
const UNDECODABLE = frameMessage(Uint8Array.of(0xff));

interface Request {
  readonly stream: Stream;
  readonly headers: Readonly<Record<string, string>>;
}

async function start(options: GrpcClientOptions = {}) {
  const requests = new AsyncQueue<Request>();
  const resets: number[] = [];
  const server = await listen({
    port: 0,
    clock: new ManualClock(),
    accept: () => ({
      onHeaders: (stream, list) => requests.push({ stream, headers: Object.fromEntries(list) }),
      onData: () => {},
      onTrailers: () => {},
      onReset: (_stream, code) => resets.push(code),
    }),
  });
  const clock = new ManualClock();
  const client = new GrpcClient({ port: server.port, clock, ...options });
  onTestFinished(async () => {
    client.destroy();
    await server.close();
  });
  const arrivals = requests[Symbol.asyncIterator]();
  const nextRequest = async (): Promise<Request> => (await arrivals.next()).value as Request;
  /** Answers the next request with one DATA frame for each part. Without trailers the last frame ends the stream. */
  const answer = async (parts: readonly Bytes[], trailers?: HeaderList): Promise<void> => {
    const { stream } = await nextRequest();
    stream.sendHeaders(RESPONSE_HEADERS);
    for (const [i, part] of parts.entries()) {
      stream.sendData(part, !trailers && i === parts.length - 1);
    }
    if (trailers) stream.sendTrailers(trailers);
  };
  const expectCancelled = async (): Promise<void> => {
    await eventually(() => resets.length > 0, 'the reset');
    expect(resets).toEqual([CANCEL]);
  };
  return { client, clock, server, nextRequest, answer, expectCancelled };
}

/** The ids of all responses, followed by the error if the stream fails. */
async function readAll(responses: AsyncIterable<{ ID: bigint }>): Promise<unknown[]> {
  const seen: unknown[] = [];
  try {
    for await (const { ID } of responses) seen.push(ID);
  } catch (error) {
    seen.push(error);
  }
  return seen;
}

describe('a unary call', () => {
  test.each([
    ['two messages', [concatBytes(MESSAGE, MESSAGE)], OK_TRAILERS, 'more than one message'],
    ['no message', [], OK_TRAILERS, 'no message'],
    ['no trailers', [MESSAGE], undefined, 'without trailers'],
    ['no status', [MESSAGE], [['x', 'y']], 'without a status'],
    ['an undecodable message', [UNDECODABLE], OK_TRAILERS, 'malformed message'],
    [
      'part of a second message',
      [MESSAGE, MESSAGE.subarray(0, -1)],
      OK_TRAILERS,
      'inside a message',
    ],
    ['a compressed message', [frameMessage(Uint8Array.of(), true)], OK_TRAILERS, 'compressed'],
  ] as const)(
    'whose answer has %s fails, and a write may have been executed',
    async (_name, parts, trailers, text) => {
      const { client, answer } = await start();
      const message = expect.stringContaining(text);
      for (const effect of ['write', 'read'] as const) {
        const outcome = effect === 'write' ? 'unknown' : 'rejected';
        void answer(parts, trailers);
        await expect(client.unary(UNARY, {}, { effect })).rejects.toMatchObject({
          message,
          outcome,
        });
      }
    },
  );

  test('fails with the status that follows its message', async () => {
    const { client, answer } = await start();
    void answer([MESSAGE], [['grpc-status', '7']]);
    await expect(client.unary(UNARY, {})).rejects.toMatchObject({ code: 'permission-denied' });
  });

  test('accepts a response of the longest length, and none that is longer', async () => {
    const { client, answer } = await start({ messageBytesMax: MESSAGE.length - PREFIX_BYTES });
    void answer([MESSAGE], OK_TRAILERS);
    expect((await client.unary(UNARY, {})).ID).toBe(7n);
    void answer([encodeFramed(UNARY.response, { ID: 128n })], OK_TRAILERS);
    await expect(client.unary(UNARY, {})).rejects.toMatchObject({
      code: 'resource-exhausted',
      outcome: 'unknown',
    });
  });

  test.each([
    ['REFUSED_STREAM', REFUSED_STREAM, 'unavailable', 'rejected'],
    ['CANCEL', CANCEL, 'cancelled', 'unknown'],
    ['ENHANCE_YOUR_CALM', ENHANCE_YOUR_CALM, 'resource-exhausted', 'unknown'],
    ['INTERNAL_ERROR', INTERNAL_ERROR, 'unavailable', 'unknown'],
  ])('that is reset with %s gets the matching error', async (name, reset, code, outcome) => {
    const { client, nextRequest } = await start();
    const call = client.unary(UNARY, {});
    (await nextRequest()).stream.reset(reset);
    const message = expect.stringContaining(name);
    await expect(call).rejects.toMatchObject({ code, outcome, message });
  });

  test('that a proxy answers with a page fails at once, and frees its stream', async () => {
    const { client, nextRequest, expectCancelled } = await start();
    const call = client.unary(UNARY, {});
    (await nextRequest()).stream.sendHeaders([[':status', '401']]);
    await expect(call).rejects.toMatchObject({ code: 'unauthenticated' });
    await expectCancelled();
  });

  test('announces its deadline, and is cancelled when it passes', async () => {
    const { client, clock, nextRequest, expectCancelled } = await start({ deadlineMs: 2_000 });
    const call = client.unary(UNARY, {});
    expect((await nextRequest()).headers['grpc-timeout']).toBe('2S');
    // A deadline may expire late by 1/64 of its timeout.
    clock.advance(2_000 + 2_000 / 64);
    await expect(call).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'unknown' });
    await expectCancelled();
  });

  test('with an infinite deadline has none', async () => {
    const { client, nextRequest } = await start({ deadlineMs: 2_000 });
    client.unary(UNARY, {}, { deadlineMs: Number.POSITIVE_INFINITY }).catch(() => {});
    expect((await nextRequest()).headers).not.toHaveProperty('grpc-timeout');
  });

  test('that is aborted while the client connects is rejected and never sent', async () => {
    const { client, nextRequest } = await start();
    const abort = new AbortController();
    const call = client.unary(UNARY, {}, { signal: abort.signal });
    abort.abort();
    await expect(call).rejects.toMatchObject({ code: 'cancelled', outcome: 'rejected' });
    client.stream(STREAMING);
    expect((await nextRequest()).headers[':path']).toBe(STREAMING.path);
  });

  test.each([
    ['invalid', 'a\nb'],
    ['larger than the server accepts', 'a'.repeat(20_000)],
  ])(
    'whose metadata is %s is rejected, even while the client is connecting',
    async (_name, value) => {
      const { client } = await start();
      for (let i = 0; i < 2; i++) {
        const call = client.unary(UNARY, {}, { metadata: [['token', value]] });
        await expect(call).rejects.toMatchObject({ outcome: 'rejected' });
      }
    },
  );
});

describe('a stream', () => {
  test('that ends without trailers throws after its messages', async () => {
    const { client, answer } = await start();
    void answer([MESSAGE, MESSAGE]);
    const seen = await readAll(client.stream(STREAMING).responses());
    expect(seen).toMatchObject([7n, 7n, { code: 'internal', outcome: 'unknown' }]);
  });

  test('that ends within a message throws, although its status is OK', async () => {
    const { client, answer } = await start();
    void answer([MESSAGE, MESSAGE.subarray(0, -1)], OK_TRAILERS);
    const seen = await readAll(client.stream(STREAMING).responses());
    expect(seen).toMatchObject([7n, { code: 'internal', outcome: 'unknown' }]);
  });

  test('throws at an undecodable message, drops those behind it, and is cancelled', async () => {
    const { client, nextRequest, expectCancelled } = await start();
    const call = client.stream(STREAMING);
    call.halfClose();
    const { stream } = await nextRequest();
    stream.sendHeaders(RESPONSE_HEADERS);
    stream.sendData(concatBytes(MESSAGE, UNDECODABLE, MESSAGE));
    expect(await readAll(call.responses())).toMatchObject([7n, { outcome: 'unknown' }]);
    await expectCancelled();
  });

  test('that its listener cancels delivers no further message, and ends once', async () => {
    const { client, answer } = await start();
    const listener = { onMessage: vi.fn(() => call.cancel()), onEnd: vi.fn() };
    const call: { cancel(): void } = client.stream(STREAMING, { listener });
    await answer([concatBytes(MESSAGE, MESSAGE)], OK_TRAILERS);
    await eventually(() => listener.onEnd.mock.calls.length > 0, 'the end');
    expect(listener.onMessage).toHaveBeenCalledTimes(1);
    expect(listener.onEnd.mock.calls).toMatchObject([[{ code: 'cancelled' }]]);
  });

  test('that the server closes first is freed and stops accepting requests', async () => {
    const { client, nextRequest, expectCancelled } = await start();
    const call = client.stream(STREAMING);
    const { stream } = await nextRequest();
    expect(call.send({})).toBe(true);
    stream.sendHeaders([...RESPONSE_HEADERS, ...OK_TRAILERS], true);
    expect(await readAll(call.responses())).toEqual([]);
    expect(call.send({})).toBe(false);
    await expectCancelled();
  });
});

describe('a client', () => {
  test('sends replaced metadata, even with calls that add their own', async () => {
    const { client, nextRequest } = await start({ metadata: [['token', 'old']] });
    const metadata = [['own', 'x']] as const;
    client.stream(STREAMING, { metadata });
    expect((await nextRequest()).headers).toMatchObject({ token: 'old', own: 'x' });
    client.setMetadata([['token', 'new']]);
    client.stream(STREAMING, { metadata });
    expect((await nextRequest()).headers).toMatchObject({ token: 'new', own: 'x' });
  });

  test('in the background lets the process end after a request that cannot be encoded', async () => {
    const { client } = await start({ background: true });
    const countTimers = (): number =>
      process.getActiveResourcesInfo().filter((type) => type === 'Timeout').length;
    const before = countTimers();
    const call = client.unary(UNARY, { TTL: 0.5 });
    const after = countTimers();
    await expect(call).rejects.toMatchObject({ code: 'invalid-argument', outcome: 'rejected' });
    expect(after).toBe(before);
  });

  test.each([
    ['localhost', ['localhost']],
    ['127.0.0.1', []],
  ])('of %s sends the TLS server names %j', async (host, expected) => {
    const names: string[] = [];
    const server = createServer({
      SNICallback: (name, done) => {
        names.push(name);
        done(null);
      },
    }).listen(0, '127.0.0.1');
    onTestFinished(() => void server.close());
    await once(server, 'listening');
    const { port } = server.address() as AddressInfo;
    const client = new GrpcClient({ host, port, tls: {}, clock: new ManualClock() });
    // The server has no certificate.
    await expect(client.unary(UNARY, {})).rejects.toMatchObject({ code: 'unavailable' });
    expect(names).toEqual(expected);
  });

  test('reports a lost connection with an error', async () => {
    const onDisconnect = vi.fn();
    const { client, server, nextRequest } = await start({ onDisconnect });
    client.stream(STREAMING);
    await nextRequest();
    for (const session of server.sessions) session.destroy();
    await eventually(() => onDisconnect.mock.calls.length > 0, 'the report');
    expect(onDisconnect.mock.calls).toMatchObject([[{ code: 'unavailable' }]]);
  });

  test('that is closed while it connects completes its call, and leaves no timer', async () => {
    const { client, clock, answer } = await start({ deadlineMs: 2_000 });
    const call = client.unary(UNARY, {});
    void answer([MESSAGE], OK_TRAILERS);
    await client.close();
    expect(clock.pending).toBe(0);
    expect((await call).ID).toBe(7n);
  });

  test('that is destroyed while it connects rejects its call, and leaves no timer', async () => {
    const { client, clock } = await start({ deadlineMs: 2_000 });
    const call = client.unary(UNARY, {});
    client.destroy();
    await expect(call).rejects.toMatchObject({ code: 'closed', outcome: 'rejected' });
    expect(clock.pending).toBe(0);
  });
});
