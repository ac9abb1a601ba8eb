/** Tests plain HTTP/2 with the client of `node:http2`. Responses must be those of HTTP/1.1. */
import { once } from 'node:events';
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  constants,
  type IncomingHttpHeaders,
} from 'node:http2';
import { connect as connectTcp } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { queryObjects } from 'node:v8';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { rawFrame } from '../../../test/http2/frame-codec.ts';
import { PASSWORDS, ServerFixture } from '../../../test/security/server-fixture.ts';
import { concatBytes, text, utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import { eventually, within } from '../../testing/waiting.ts';
import { PREFACE } from '../../wire/http2/frame.ts';
import { Stream } from '../../wire/http2/stream.ts';
import { EXCHANGE_BYTES } from './exchange.ts';

let fixture: ServerFixture;
let session: ClientHttp2Session;
const sessions: ClientHttp2Session[] = [];

beforeEach(async () => {
  fixture = await ServerFixture.open({ messageBytesMax: 100_000 });
  session = opened();
});

afterEach(async () => {
  for (const one of sessions.splice(0)) one.destroy();
  await fixture[Symbol.asyncDispose]();
});

function opened(url = fixture.server.url): ClientHttp2Session {
  const one = connect(url);
  one.on('error', () => {});
  sessions.push(one);
  return one;
}

interface Reply {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
}

async function replyOf(stream: ClientHttp2Stream): Promise<Reply> {
  stream.setEncoding('utf8');
  const [headers] = (await once(stream, 'response')) as [IncomingHttpHeaders];
  let body = '';
  for await (const part of stream as AsyncIterable<string>) body += part;
  return { status: Number(headers[':status']), headers, body };
}

function send(
  path: string,
  {
    method = 'GET',
    body,
    ...fields
  }: { method?: string; body?: string; [name: string]: unknown } = {},
): Promise<Reply> {
  const stream = session.request({
    ':path': path,
    ':method': method,
    ...(fields as Record<string, string>),
  });
  stream.end(body);
  return replyOf(stream);
}

const post = (path: string, body: unknown, fields: object = {}): Promise<Reply> =>
  send(path, { method: 'POST', body: JSON.stringify(body), ...fields });

const base64 = (value: string): string => Buffer.from(value).toString('base64');

describe('plain HTTP/2', () => {
  test('puts and reads by JSON, with the same response as HTTP/1.1', async () => {
    const put = await post('/v3/kv/put', { key: base64('k'), value: base64('v') });
    expect([put.status, put.headers['content-type']]).toEqual([200, 'application/json']);
    const range = await post('/v3/kv/range', { key: base64('k') });
    expect(JSON.parse(range.body)).toMatchObject({ kvs: [{ value: base64('v') }], count: '1' });
    const other = await fixture.json('/v3/kv/range', JSON.stringify({ key: base64('k') }));
    expect(await other.json()).toEqual(JSON.parse(range.body));
  });

  test.each([
    '/health',
    '/healthz',
    '/livez',
    '/readyz',
    '/version',
    '/metrics',
    '/nothing',
    '/v3/kv/put',
  ])('GET %s has the same response as over HTTP/1.1', async (path) => {
    const reply = await send(path);
    const other = await fetch(`${fixture.server.url}${path}`);
    const [type, allow] = [other.headers.get('content-type'), other.headers.get('allow')];
    expect([reply.status, reply.headers['content-type'], reply.headers.allow ?? null]).toEqual([
      other.status,
      type,
      allow,
    ]);
    if (path !== '/metrics') expect(reply.body).toBe(await other.text());
    else expect(reply.body).toContain('holdfast_connections');
  });

  test('HEAD has no body, and invalid requests are refused', async () => {
    const head = await send('/version', { method: 'HEAD' });
    expect([head.status, head.body]).toEqual([200, '']);
    expect((await send('/health', { method: 'DELETE' })).status).toBe(405);
    expect((await send('/health', { ':authority': 'evil.example' })).status).toBe(403);
    expect((await send('/health', { origin: 'http://evil.example' })).status).toBe(403);
    expect((await post('/v3/kv/put', { key: 7 })).status).toBe(400);
    const grpc = await post('/etcdserverpb.KV/Put', {}, { 'content-type': 'text/plain' });
    expect(grpc.status).toBe(415);
  });

  test('a watch streams its events until the client cancels it', async () => {
    const stream = session.request({ ':path': '/v3/watch', ':method': 'POST' });
    stream.write(JSON.stringify({ create_request: { key: base64('w') } }));
    let received = '';
    stream.setEncoding('utf8').on('data', (part: string) => {
      received += part;
    });
    await eventually(() => received.includes('"created":true'), 'the watch');
    for (const value of ['1', '2'])
      await post('/v3/kv/put', { key: base64('w'), value: base64(value) });
    await eventually(() => received.trim().split('\n').length >= 3, 'two events');
    stream.close(constants.NGHTTP2_CANCEL);
    await once(stream, 'close');
    expect((await send('/livez')).status).toBe(200);
  });

  test('requires a token while access control is on', async () => {
    await fixture.withAccessControl();
    const range = { key: base64('a') };
    expect(JSON.parse((await post('/v3/kv/range', range)).body)).toMatchObject({
      message: 'etcdserver: user name is empty',
    });
    const login = await post('/v3/auth/authenticate', { name: 'ann', password: PASSWORDS.ann });
    const { token } = JSON.parse(login.body) as { token: string };
    expect((await post('/v3/kv/range', range, { authorization: token })).status).toBe(200);
    const beyond = await post('/v3/kv/range', { key: base64('z') }, { authorization: token });
    expect(beyond.status).toBe(403);
  });

  test('a body at the limit is accepted, one more byte is refused, and the connection stays open', async () => {
    const put = JSON.stringify({ key: base64('k'), value: base64('v') });
    const sized = (bytes: number): Promise<Reply> =>
      send('/v3/kv/put', { method: 'POST', body: put.padEnd(bytes) });
    expect((await sized(200_000)).status).toBe(200);
    expect((await sized(200_001)).status).toBe(400);
    expect((await send('/livez')).status).toBe(200);
  });

  test('a client that sends an endless body gets a response, and the rest is not read', async () => {
    const stream = session.request({ ':path': '/v3/kv/put', ':method': 'POST' });
    stream.on('error', () => {});
    const [part] = ['x'.repeat(50_000)];
    const more = (): void => {
      if (!stream.destroyed) stream.write(part, () => setImmediate(more));
    };
    more();
    const [headers] = (await once(stream, 'response')) as [IncomingHttpHeaders];
    expect(headers[':status']).toBe(400);
    stream.resume();
    await once(stream, 'close');
    expect((await send('/livez')).status).toBe(200);
  });

  test('a body that does not arrive in time is aborted', async () => {
    const clock = new ManualClock();
    await using slow = await ServerFixture.open({ clock });
    const stream = opened(slow.server.url).request({ ':path': '/v3/kv/put', ':method': 'POST' });
    stream.on('error', () => {});
    stream.write('{"key":');
    await eventually(() => clock.pending > 1, 'the request to have come');
    let closed = false;
    stream.once('close', () => {
      closed = true;
    });
    await eventually(() => {
      clock.advance(5_000);
      return closed;
    }, 'the stream to be reset');
  });

  test('a large response waits for a slow client and arrives completely', async () => {
    const value = 'x'.repeat(90_000);
    for (let i = 0; i < 20; i++) {
      await fixture.engine.txn({
        success: [{ type: 'put', key: utf8(`big/${i}`), value: utf8(value) }],
      });
    }
    const stream = session.request({ ':path': '/v3/kv/range', ':method': 'POST' });
    stream.end(JSON.stringify({ key: base64('big/'), range_end: base64('big0') }));
    await once(stream, 'response');
    // Other requests get a response before anything is read here.
    expect((await send('/livez')).status).toBe(200);
    let body = '';
    for await (const part of stream.setEncoding('utf8') as AsyncIterable<string>) body += part;
    const { kvs } = JSON.parse(body) as { kvs: { value: string }[] };
    expect(kvs.map((kv) => text(Buffer.from(kv.value, 'base64')))).toEqual(Array(20).fill(value));
  });

  test('pages are made once for requests that come together, and sent as the client reads', async () => {
    const requests = 40;
    let renders = 0;
    fixture.server.metrics.gauge('large', 'x'.repeat(1_000_000), () => ++renders);
    const reader = connect(fixture.server.url, { settings: { initialWindowSize: 0 } });
    sessions.push(reader);
    let responses = 0;
    for (let i = 0; i < requests; i++) {
      const stream = reader.request({ ':path': '/metrics' });
      stream.on('response', () => responses++).on('error', () => {});
    }
    await eventually(() => responses > 0, 'the first response');
    // Clients take turns, so after these requests the reader has had as many turns as this client.
    for (let i = 0; i < requests; i++) expect((await send('/livez')).status).toBe(200);
    expect(responses).toBeLessThan(10);
    expect(renders).toBeLessThan(requests / 2);
  });

  test('only a limited number of requests for pages wait on one connection', async () => {
    const statuses = Array.from({ length: 1_000 }, async () => {
      const [headers] = await once(session.request({ ':path': '/version' }).resume(), 'response');
      return headers[':status'];
    });
    expect(new Set(await Promise.all(statuses))).toEqual(new Set([200, 429]));
  });

  test('requests for pages are forgotten when their client leaves, and not in their turn', async () => {
    const [connections, requests] = [30, 100];
    // Streams that remain from earlier tests in this process.
    const before = queryObjects(Stream, { format: 'count' });
    const get = Uint8Array.of(0x82, 0x86, 0x84);
    const frames = Array.from({ length: requests }, (_, i) => rawFrame(1, 5, 2 * i + 1, get));
    const { port, backend } = fixture.server;
    const sockets = Array.from({ length: connections }, () => {
      const socket = connectTcp(port, '127.0.0.1').on('error', () => {});
      socket.write(concatBytes(PREFACE, rawFrame(4, 0, 0, new Uint8Array(0)), ...frames));
      return socket;
    });
    const mostBytes = ((connections * requests) / 2) * EXCHANGE_BYTES;
    await eventually(() => backend.clientMemory.heldBytes > mostBytes, 'the requests to arrive');
    for (const socket of sockets) socket.destroy();
    await eventually(() => backend.clientMemory.heldBytes === 0, 'the end of the connections');
    // Each turn begins one page.
    for (let turns = 0; turns < (connections * requests) / 10; turns++) await nextTurn();
    expect(queryObjects(Stream, { format: 'count' })).toBeLessThanOrEqual(before);
  });

  test('a watch ends when the server shuts down, with a status that makes clients reconnect', async () => {
    const stream = session.request({ ':path': '/v3/watch', ':method': 'POST' });
    stream.write(JSON.stringify({ create_request: { key: base64('w') } }));
    let received = '';
    stream.setEncoding('utf8').on('data', (part: string) => {
      received += part;
    });
    await eventually(() => received.includes('"created":true'), 'the watch');
    await within(fixture.server.drain(60_000), 'the server to close');
    expect(received.trim().split('\n').at(-1)).toContain('"grpc_code":14');
  });
});
