/** Tests HTTP pipelining, where a client sends requests without waiting for earlier responses. */

import { once } from 'node:events';
import { createServer, type Server } from 'node:http';
import { connect, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, expect, it } from 'vitest';
import { listening } from '#support/listening.ts';
import { MemoryMarks } from '#support/memory-marks.ts';
import { CacheAgent } from '../cache/agent.ts';
import { Turnstile } from '../gate/turnstile.ts';
import { proxyServer } from './proxy.ts';

const closing: (() => unknown)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

const listen = (server: Server): Promise<string> => listening(server, closing);

function send(url: string, ...lines: string[]): Socket {
  const socket = connect(Number(new URL(url).port), '127.0.0.1');
  socket.on('error', () => {});
  closing.push(() => socket.destroy());
  socket.write(lines.join('\r\n'));
  return socket;
}

const post = async (url: string, token: string): Promise<number> =>
  (await fetch(url, { method: 'POST', headers: { 'holdfast-token': token } })).status;

const guard = (): Turnstile => new Turnstile(new MemoryMarks(), { drain: 50, abortTimeout: 1_000 });

it("a client that disconnects with a queued request doesn't block a newer holder", async () => {
  const begun = Promise.withResolvers<void>();
  // This service only responds to the newer token.
  const service = createServer((request, response) => {
    begun.resolve();
    if (request.url === '/newer') response.end('done');
  });
  const upstream = await listen(service);
  const url = await listen(proxyServer(guard(), { upstream }));
  const head = ['Host: a', 'Holdfast-Token: 33', 'Content-Length: 0', '', ''];
  const client = send(url, 'GET / HTTP/1.1', 'Host: a', '', 'POST / HTTP/1.1', ...head);
  await begun.promise;
  await pause(50);
  client.destroy();
  expect(await post(`${url}/newer`, '34')).toBe(200);
});

it('the proxy sends the responses to earlier requests before it rejects an upgrade', async () => {
  const begun = Promise.withResolvers<() => void>();
  const service = createServer((_request, response) => {
    begun.resolve(() => response.end('done'));
  });
  const upstream = await listen(service);
  const url = await listen(proxyServer(guard(), { upstream }));
  const upgrade = ['Host: a', 'Connection: Upgrade', 'Upgrade: websocket', '', ''];
  const client = send(url, 'GET / HTTP/1.1', 'Host: a', '', 'GET / HTTP/1.1', ...upgrade);
  const answers = text(client);
  const finish = await begun.promise;
  await pause(50);
  finish();
  expect((await answers).match(/HTTP\/1.1 \d+/g)).toEqual(['HTTP/1.1 200', 'HTTP/1.1 501']);
});

// By default, Node.js rejects an unknown `Expect` or a missing `Host` by itself, and queues those
// responses without a limit.
it.each(['Host: a', 'Host: a\r\nExpect: x', 'A: b'])(
  'disconnects a client that endlessly pipelines requests with %j',
  async (headers) => {
    const upstream = await listen(createServer(() => {}));
    const url = await listen(proxyServer(guard(), { upstream }));
    const first = 'GET / HTTP/1.1\r\nHost: a\r\n\r\n';
    const client = send(url, first, `GET / HTTP/1.1\r\n${headers}\r\n\r\n`.repeat(101));
    await once(client, 'close');
  },
);

it('a cache that disconnects with requests still queued leaves no connections to the origin open', async () => {
  const begun = Promise.withResolvers<void>();
  const origin = createServer(() => begun.resolve());
  const agent = new CacheAgent(new MemoryMarks(), { origin: await listen(origin), caches: [] });
  const url = await listen(createServer((request, response) => agent.serve(request, response)));
  const client = send(url, 'GET / HTTP/1.1\r\nHost: a\r\n\r\n'.repeat(2));
  await begun.promise;
  await pause(50);
  client.destroy();
  const open = (): Promise<number> =>
    new Promise((resolve) => origin.getConnections((_error, count) => resolve(count)));
  await expect.poll(open).toBe(0);
});
