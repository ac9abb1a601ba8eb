/** Tests the reverse proxy's connections to its upstream service. */

import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import {
  Agent,
  type ClientRequest,
  createServer,
  request as httpRequest,
  type Server,
  type ServerResponse,
} from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import {
  type AddressInfo,
  connect,
  createServer as createSocketServer,
  type Socket,
} from 'node:net';
import { networkInterfaces } from 'node:os';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { keepAliveMs } from '#support/keep-alive.ts';
import { MemoryMarks } from '#support/memory-marks.ts';
import { Authority } from '#support/servers/certificate-authority.ts';
import { ManualClock } from '../../base/clock.ts';
import { CacheAgent } from '../cache/agent.ts';
import type { TurnstileOptions } from '../gate/turnstile.ts';
import { Turnstile } from '../gate/turnstile.ts';
import { proxyServer } from './proxy.ts';

const closing: (() => unknown)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

async function listen(server: Server, host = '127.0.0.1'): Promise<string> {
  server.listen(0, host);
  await once(server, 'listening');
  closing.push(() => {
    server.close();
    server.closeAllConnections();
  });
  return `http://${host.replace(/.*:.*/, '[$&]')}:${(server.address() as AddressInfo).port}`;
}

const SLOW = { timeout: 30_000 };

const guard = (options: TurnstileOptions = {}): Turnstile =>
  new Turnstile(new MemoryMarks(), options);

const post = (url: string, token: string, body: string): Promise<Response> =>
  fetch(url, { method: 'POST', body, headers: { 'holdfast-token': token } });

it('rejects an upstream URL with a path, which the proxy would ignore', () => {
  const open = () => proxyServer(guard(), { upstream: 'http://127.0.0.1:80/app' });
  expect(open).toThrow('Use only http://127.0.0.1');
});

it('closing the guard waits for the service to respond, even if the client has disconnected', async () => {
  const order: string[] = [];
  let sendResponse: (() => void) | undefined;
  const service = createServer(async (request, response) => {
    await text(request);
    response.once('close', () => order.push('request ended'));
    sendResponse = () => response.end('done');
  });
  const http = guard();
  const proxy = proxyServer(http, { upstream: await listen(service) });
  const url = await listen(proxy);
  const client = new AbortController();
  const headers = { 'holdfast-token': '5' };
  const sent = fetch(url, { method: 'PUT', body: 'x', headers, signal: client.signal });
  await expect.poll(() => sendResponse).toBeDefined();
  client.abort();
  await expect(sent).rejects.toThrow();
  await new Promise((resolve) => proxy.close(resolve));
  const drained = http.close().then(() => order.push('drained'));
  await pause(50);
  order.push('answered');
  sendResponse!();
  await drained;
  expect(order[0]).toBe('answered');
});

it("doesn't connect to the service for clients that disconnected while they were waiting", async () => {
  let finish = (): void => {};
  const service = createServer((request, response) => {
    finish = () => response.end('done');
    if (request.url === '/newer') finish();
  });
  let connections = 0;
  service.on('connection', () => connections++);
  const upstream = await listen(service);
  const proxy = proxyServer(guard(), { upstream });
  let arrived = 0;
  proxy.on('request', () => arrived++);
  const url = await listen(proxy);
  const first = post(url, '1', 'x');
  await expect.poll(() => connections).toBe(1);
  const leaving = Array.from({ length: 5 }, () =>
    connect(Number(new URL(url).port), '127.0.0.1').on('error', () => {}),
  );
  const lines = ['POST / HTTP/1.1', 'Host: a', 'Holdfast-Token: 2', 'Content-Length: 1', '', 'x'];
  for (const socket of leaving) socket.write(lines.join('\r\n'));
  await expect.poll(() => arrived).toBe(6);
  for (const socket of leaving) socket.destroy();
  const open = (): Promise<number> =>
    new Promise((resolve) => proxy.getConnections((_error, count) => resolve(count)));
  await expect.poll(open).toBe(1);
  finish();
  await first;
  expect((await post(`${url}/newer`, '3', 'x')).status).toBe(200);
  expect(connections).toBeLessThan(5);
});

describe.each(['DELETE', 'POST'])('when the network fails during a %s', (method) => {
  /** Sends a request, and resolves once the service is processing it. */
  async function begin(options: TurnstileOptions, serviceTimeout: number) {
    const received: string[] = [];
    const service = createServer(async (request, response) => {
      await text(request);
      received.push(request.url!);
      if (request.url !== '/older') response.end('done');
    });
    const upstream = await listen(service);
    const url = await listen(proxyServer(guard(options), { upstream, serviceTimeout }));
    const send = (path: string, token: string): Promise<Response> =>
      fetch(url + path, {
        method,
        headers: { 'holdfast-token': token },
        ...(method === 'POST' && { body: 'x' }),
      });
    // Send one request first, so that the proxy has a connection that it could reuse.
    expect((await send('/first', '1')).status).toBe(200);
    const older = send('/older', '2');
    older.catch(() => {});
    await expect.poll(() => received, SLOW).toEqual(['/first', '/older']);
    return { port: Number(new URL(upstream).port), received, send, older };
  }

  it('newer tokens are kept out for as long as the service may still be processing the request', async () => {
    const sockets: Socket[] = [];
    const remember = (message: unknown): unknown =>
      sockets.push((message as { socket: Socket }).socket);
    subscribe('net.client.socket', remember);
    closing.push(() => unsubscribe('net.client.socket', remember));
    const clock = new ManualClock();
    const { port, received, send, older } = await begin({ clock }, 60_000);
    const lost = Object.assign(new Error(), { syscall: 'read', code: 'ETIMEDOUT' });
    for (const socket of sockets) if (socket.remotePort === port) socket.destroy(lost);
    const answer = await older;
    expect([answer.status, await answer.json()]).toMatchObject([502, { outcome: 'unknown' }]);
    await expect.poll(() => clock.pending, SLOW).toBe(1);
    const newer = send('/newer', '3');
    await expect.poll(() => clock.pending, SLOW).toBe(2);
    clock.advance(59_999);
    await expect.poll(() => clock.pending, SLOW).toBe(2);
    expect(received).toHaveLength(2);
    clock.advance(1);
    expect((await newer).status).toBe(200);
  });

  it.skipIf(process.platform !== 'linux')(
    'TCP keep-alive waits long enough for the connection to survive a short outage',
    async () => {
      const { port } = await begin({}, 100_000);
      // By default, Node.js would start keep-alive probes after 1 s (or never), and give up 10 s
      // later.
      await expect.poll(() => keepAliveMs(port), SLOW).toBeGreaterThan(20_000);
    },
  );
});

it("forwards an event stream's headers before its first event arrives", async () => {
  const service = createServer((_request, response) => response.flushHeaders());
  const url = await listen(proxyServer(guard(), { upstream: await listen(service) }));
  const response = await fetch(url, { signal: AbortSignal.timeout(30_000) });
  expect(response.status).toBe(200);
  await response.body?.cancel();
});

describe('a response that never ends', () => {
  /** Returns the proxy's address and the service's open responses. */
  async function endless(clock?: ManualClock): Promise<[string, Set<ServerResponse>]> {
    const open = new Set<ServerResponse>();
    const service = createServer((request, response) => {
      if (request.url === '/short') return void response.end('done');
      open.add(response.once('close', () => open.delete(response)));
      response.write('event');
    });
    const upstream = await listen(service);
    const proxy = proxyServer(guard({ clock, drain: 20, abortTimeout: 20 }), { upstream });
    return [await listen(proxy), open];
  }
  const begin = async (url: string, method: string): Promise<ClientRequest> => {
    const out = httpRequest(url, { method, headers: { 'holdfast-token': '1' } }).end();
    out.on('error', () => {});
    const [incoming] = await once(out, 'response');
    incoming.on('error', () => {}).resume();
    return out;
  };

  it.each(['GET', 'POST'])(
    'is closed at the service when the client of a %s disconnects',
    async (method) => {
      const [url, open] = await endless();
      const out = await begin(url, method);
      expect(open.size).toBe(1);
      out.destroy();
      await expect.poll(() => open.size, SLOW).toBe(0);
    },
  );

  it("doesn't keep newer tokens out while its client is reading it", async () => {
    const [url, open] = await endless();
    await begin(url, 'POST');
    await expect.poll(async () => (await post(`${url}/short`, '2', '')).status, SLOW).toBe(200);
    expect(open.size).toBe(0);
  });

  it('is cut off before a request with a newer token times out waiting for it', async () => {
    const clock = new ManualClock();
    const [url] = await endless(clock);
    await begin(url, 'POST');
    const newer = post(`${url}/short`, '2', '');
    await expect.poll(() => clock.pending, SLOW).toBe(1);
    clock.advance(20);
    // One timer cuts off the response, and the other ends the newer request's wait.
    await expect.poll(() => clock.pending, SLOW).toBe(2);
    clock.advance(19);
    expect((await newer).status).toBe(200);
  });
});

it("a service that doesn't read a request's body can't mistake it for the next request", async () => {
  const seen: string[] = [];
  // Like many small servers, this one treats whatever follows the headers as the next request,
  // unless it's told to close the connection.
  const service = createSocketServer((socket) => {
    const lines = createInterface(socket);
    let head: string[] = [];
    socket.on('error', () => {});
    lines.on('line', (line) => {
      if (line !== '') return void head.push(line.toLowerCase());
      const isLast = head.includes('connection: close');
      seen.push(head[0]!);
      head = [];
      socket.write('HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n');
      if (!isLast) return;
      lines.removeAllListeners('line');
      socket.end();
    });
  });
  service.listen(0, '127.0.0.1');
  await once(service, 'listening');
  closing.push(() => service.close());
  const upstream = `http://127.0.0.1:${(service.address() as AddressInfo).port}`;
  const login = { methods: ['POST'], path: /^\/login$/, resource: false } as const;
  const url = await listen(proxyServer(guard(), { upstream, routes: [login] }));
  const agent = new CacheAgent(new MemoryMarks(), { origin: upstream, caches: [] });
  const backend = await listen(createServer((request, response) => agent.serve(request, response)));

  const hidden = 'PUT /hidden HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n';
  for (const [place, method, status] of [
    [url, 'GET', 400],
    [url, 'POST', 200],
    [backend, 'GET', 400],
    [backend, 'POST', 200],
  ] as const) {
    const headers = { 'content-length': hidden.length };
    const [answer] = await once(
      httpRequest(`${place}/login`, { method, headers }).end(hidden),
      'response',
    );
    expect(answer.statusCode, method).toBe(status);
    answer.resume();
    await once(answer, 'end');
    expect((await fetch(place)).status).toBe(200);
  }
  expect(seen.filter((line) => line.includes('hidden'))).toEqual([]);
  expect(seen).toHaveLength(6);
});

it('each request gets its own connection, which the service can authenticate or close', async () => {
  const connections = new Set<Socket>();
  const service = createServer(({ socket }, response) => {
    connections.add(socket);
    response.end();
  });
  const upstream = await listen(service);
  const agent = new CacheAgent(new MemoryMarks(), { origin: upstream, caches: [] });
  const backend = createServer((request, response) => agent.serve(request, response));
  for (const server of [proxyServer(guard(), { upstream }), backend]) {
    const url = await listen(server);
    for (let i = 0; i < 3; i++) expect((await fetch(url)).status).toBe(200);
  }
  expect(connections.size).toBe(6);
});

it('forwards the response of a service that closes the connection before reading the whole upload', async () => {
  const service = createSocketServer((socket) => {
    socket.on('error', () => {});
    socket.once('data', () => {
      socket.write('HTTP/1.1 413 Too Large\r\nContent-Length: 3\r\n\r\nbig');
      socket.destroySoon();
    });
  });
  service.listen(0, '127.0.0.1');
  await once(service, 'listening');
  closing.push(() => service.close());
  const upstream = `http://127.0.0.1:${(service.address() as AddressInfo).port}`;
  const url = await listen(proxyServer(guard(), { upstream }));
  const agent = new CacheAgent(new MemoryMarks(), { origin: upstream, caches: [] });
  const backend = await listen(createServer((request, response) => agent.serve(request, response)));
  const connections = new Agent({ keepAlive: true, maxSockets: 1 });
  closing.push(() => connections.destroy());
  const upload = Buffer.alloc(2 * 1_024 * 1_024);
  for (const place of [url, url, backend, backend]) {
    const headers = { 'holdfast-token': '1' };
    const out = httpRequest(place, { method: 'POST', agent: connections, headers }).end(upload);
    const [incoming] = await once(out, 'response');
    expect([incoming.statusCode, await text(incoming)]).toEqual([413, 'big']);
  }
  // A newer token gets through, so the guard also considers the upload finished.
  expect((await post(url, '2', 'x')).status).toBe(413);
});

it("verifies the certificate against the service's hostname instead of `Host`", async () => {
  const names: string[] = [];
  const service = createTlsServer({
    SNICallback: (name, answer) => {
      names.push(name);
      answer(new Error('this test has no certificate'));
    },
  });
  const { port } = new URL(await listen(service, 'localhost'));
  const upstream = `https://localhost:${port}`;
  const url = await listen(proxyServer(guard(), { upstream }));
  const out = httpRequest(url, { headers: { host: 'gate.example.com' } }).end();
  const [incoming] = await once(out, 'response');
  expect([incoming.statusCode, names]).toEqual([502, ['localhost']]);
});

it(
  'waits for a TLS service that has received an upload, even if the client has disconnected',
  async () => {
    vi.stubEnv('NODE_TLS_REJECT_UNAUTHORIZED', '0');
    const authority = new Authority();
    closing.push(() => rmSync(authority.directory, { recursive: true }), vi.unstubAllEnvs);
    const { cert, key } = authority.issue('/CN=localhost');
    let events: string[] = [];
    const service = createTlsServer({ cert, key }, async (request, response) => {
      const body = await text(request).catch(() => undefined);
      if (body === undefined) return;
      const name = body.slice(0, 3);
      events.push(`received ${name}`);
      if (name === 'old') await pause(30);
      events.push(`changes ${name}`);
      response.end();
    });
    const { port } = new URL(await listen(service));
    const upstream = `https://127.0.0.1:${port}`;
    const url = await listen(proxyServer(guard(), { upstream, resource: 'r' }));
    for (let round = 1; round <= 20; round++) {
      events = [];
      const headers = { 'holdfast-token': `${2 * round}`, 'content-length': 100_003 };
      const out = httpRequest(url, { method: 'POST', headers });
      out.on('error', () => {}).write('old');
      await pause(5);
      out.write(Buffer.alloc(100_000), () => out.destroy());
      await pause(5);
      expect((await post(url, `${2 * round + 1}`, 'new')).status).toBe(200);
      const order = events.includes('received old') ? ['received old', 'changes old'] : [];
      expect(events).toEqual([...order, 'received new', 'changes new']);
    }
  },
  SLOW.timeout,
);

const hasIPv6 = networkInterfaces().lo?.some(({ family }) => family === 'IPv6') ?? false;

it.skipIf(!hasIPv6)('connects to a service at an IPv6 address', async () => {
  const service = createServer((_request, response) => response.end('done'));
  const upstream = await listen(service, '::1');
  const url = await listen(proxyServer(guard(), { upstream }));
  expect((await fetch(url)).status).toBe(200);
});

describe.each([
  ['the proxy', (upstream: string) => proxyServer(guard(), { upstream })],
  [
    'the cache agent',
    (origin: string) => {
      const agent = new CacheAgent(new MemoryMarks(), { origin, caches: [] });
      return createServer((request, response) => agent.serve(request, response));
    },
  ],
])('%s', (_, open) => {
  // If these characters were decoded as UTF-8 and written as Latin-1, they'd become a line break.
  const header = Buffer.from('content-disposition: a\u010d\u010ab\r\n').toString('latin1');

  it('forwards header bytes unchanged in both directions', async () => {
    let request = '';
    let finish = (): void => {};
    const service = createSocketServer((socket) => {
      socket.setEncoding('latin1').once('data', (bytes: string) => {
        request = bytes;
        socket.write(`HTTP/1.1 200 OK\r\ncontent-length: 1\r\n${header}\r\n`, 'latin1');
        finish = () => socket.end('z');
      });
    });
    await once(service.listen(0, '127.0.0.1'), 'listening');
    closing.push(() => service.close());
    const url = await listen(open(`http://127.0.0.1:${(service.address() as AddressInfo).port}`));
    const client = connect(Number(new URL(url).port), '127.0.0.1').setEncoding('latin1');
    const head = 'POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\nholdfast-token: 5\r\n';
    client.write(`${head}content-length: 1\r\n${header}\r\nz`, 'latin1');
    await expect.poll(() => request).toContain(header);
    expect(request).toMatch(/^connection: close\r$/im);
    // Pause so that the response's headers are sent before its body.
    await pause(50);
    finish();
    expect(await text(client)).toContain(header);
  });
});
