/** Tests that anonymous callers can send only short requests while access control is on. */
import { once } from 'node:events';
import { request } from 'node:http';
import { connect as connectHttp2 } from 'node:http2';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import type { Kv } from '../kv/contract.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import { AuthService } from '../wire/messages/methods.ts';
import { GrpcClient } from '../wire/net/client/grpc-client.ts';
import { type RunningServer, serve } from './serve.ts';

const ROOT = { name: 'root', password: 'secret' };
const REFUSAL = 'user name is empty';
/** Length of the first part of a request that never ends. */
const PART = 100_000;

let kv: Kv;
let server: RunningServer;

beforeAll(async () => {
  kv = await openMemoryKv();
  server = await serve({ kv, listen: { port: 0 } });
  const client = new GrpcClient({ port: server.port });
  await client.unary(AuthService.UserAdd, ROOT);
  await client.unary(AuthService.UserGrantRole, { user: 'root', role: 'root' });
  await client.unary(AuthService.AuthEnable, {});
  client.destroy();
});

afterAll(async () => {
  await server.close();
  await kv.close();
});

test.each(['KV/Put', 'Watch/Watch'])(
  'a long gRPC request of %s is refused before its end',
  async (method) => {
    const session = connectHttp2(`http://127.0.0.1:${server.port}`);
    const stream = session.request({
      ':method': 'POST',
      ':path': `/etcdserverpb.${method}`,
      'content-type': 'application/grpc',
      te: 'trailers',
    });
    const part = Buffer.alloc(PART);
    part.writeUInt32BE(2 * PART, 1);
    stream.write(part);
    const [headers] = await once(stream, 'response');
    expect(decodeURIComponent(headers['grpc-message'])).toContain(REFUSAL);
    // The HTTP/2 client of Node.js 20 uses freed memory if it is destroyed while it reports an answer.
    await nextTurn();
    session.destroy();
  },
);

test.each([
  ['kv/put', `{"key":"${'a'.repeat(PART)}`],
  ['watch', `{"key":"${'a'.repeat(PART)}`],
  ['watch', ' '.repeat(PART)],
])('a long JSON request of %s is refused before its end: %.10s', async (path, part) => {
  const { port } = server;
  const sent = request({ host: '127.0.0.1', port, path: `/v3/${path}`, method: 'POST' });
  sent.on('error', () => {});
  sent.write(part);
  const [answer] = await once(sent, 'response');
  expect(await new Response(answer).text()).toContain(REFUSAL);
  sent.destroy();
});

test('a short JSON request with many values is refused before it is decoded', async () => {
  const body = `{"name":"root","password":"secret","more":[${'{},'.repeat(5_000)}{}]}`;
  const response = await fetch(`${server.url}/v3/auth/authenticate`, { method: 'POST', body });
  expect(await response.text()).toContain(REFUSAL);
});

test("a JSON stream's last object counts toward its client's memory, even if it's short", async () => {
  const text = `{"create_request":{"key":"${'a'.repeat(16_000)}"}}`;
  const answers = Array.from({ length: 50 }, () => {
    const stream = request(`${server.url}/v3/watch`, { method: 'POST' });
    onTestFinished(() => void stream.destroy());
    stream.on('error', () => {}).write(text);
    return once(stream, 'response');
  });
  await Promise.all(answers);
  const metrics = await (await fetch(`${server.url}/metrics`)).text();
  const [, bytes] = /^holdfast_client_memory_bytes (\d+)/m.exec(metrics) ?? [];
  expect(Number(bytes)).toBeGreaterThan(answers.length * 2 * text.length);
});
