/** Tests which requests the reverse proxy accepts, and what it forwards. */

import { once } from 'node:events';
import {
  Agent,
  createServer,
  request as httpRequest,
  type RequestListener,
  type Server,
} from 'node:http';
import { connect, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { afterEach, describe, expect, it } from 'vitest';
import { listening } from '#support/listening.ts';
import { MemoryMarks } from '#support/memory-marks.ts';
import { within } from '#support/waiting.ts';
import { ManualClock } from '../../base/clock.ts';
import type { TurnstileOptions } from '../gate/turnstile.ts';
import { Turnstile } from '../gate/turnstile.ts';
import { rejectionOf } from './problems.ts';
import { proxyServer } from './proxy.ts';

const closing: (() => unknown)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

const listen = (server: Server): Promise<string> => listening(server, closing);

const guardWith = (options: TurnstileOptions = {}): Turnstile =>
  new Turnstile(new MemoryMarks(), options);

function service(effects: string[]): RequestListener {
  return async (request, response) => {
    let body = '';
    try {
      for await (const chunk of request) body += chunk;
    } catch {
      // The request was cut off, and an incomplete request has no effect.
      return;
    }
    effects.push(body);
    response.end('done');
  };
}

const post = (url: string, token: string | undefined, body: string): Promise<Response> =>
  fetch(url, { method: 'POST', body, ...(token ? { headers: { 'holdfast-token': token } } : {}) });

describe('the reverse proxy', () => {
  const start = async (guard: Turnstile, effects: string[]): Promise<string> => {
    const upstream = await listen(createServer(service(effects)));
    return await listen(proxyServer(guard, { upstream, resource: 'r' }));
  };

  it('keeps reading a rejected upload, so that the client gets the response', async () => {
    const { port } = new URL(await start(guardWith(), []));
    const socket = connect({ port: Number(port), host: '127.0.0.1', allowHalfOpen: true });
    closing.push(() => socket.destroy());
    const body = new Uint8Array(2 ** 23);
    socket.on('error', () => {});
    socket.write(`POST / HTTP/1.1\r\nhost: a\r\ncontent-length: ${body.length}\r\n\r\n`);
    expect(String(await once(socket, 'data'))).toMatch(/^HTTP\/1.1 428/);
    expect(await new Promise((resolve) => socket.write(body, resolve))).toBeFalsy();
  });

  it('survives a client that pipelines requests behind a rejected upload and then resets the connection', async () => {
    const url = await start(guardWith(), []);
    const socket = connect(Number(new URL(url).port), '127.0.0.1');
    const upload = 'PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx';
    socket.write(upload.repeat(3), () => socket.resetAndDestroy());
    await once(socket, 'close');
    expect((await post(url, '5', 'x')).status).toBe(200);
  });

  it('closes an idle response when its client disconnects with a pipelined upload still queued', async () => {
    const ended = Promise.withResolvers<void>();
    const silent: RequestListener = (_, response) =>
      response.once('close', ended.resolve).write('.');
    const upstream = await listen(createServer(silent));
    const url = await listen(proxyServer(guardWith(), { upstream }));
    const socket = connect(Number(new URL(url).port), '127.0.0.1');
    const upload = `PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 200000\r\n\r\n${'x'.repeat(100_000)}`;
    socket.write(`GET /events HTTP/1.1\r\nhost: a\r\n\r\n${upload}`);
    await once(socket, 'data');
    socket.resetAndDestroy();
    await within(ended.promise, 'the end of the answer');
  });

  it('responds with 409 to a stale token, 428 to a missing one, and 400 to an invalid one', async () => {
    const effects: string[] = [];
    const url = await start(guardWith(), effects);
    const first = await post(url, '34', 'first');
    expect([first.status, await first.text()]).toEqual([200, 'done']);
    const stale = await post(url, '33', 'stale');
    expect(stale.status).toBe(409);
    expect(stale.headers.get('content-type')).toBe('application/problem+json');
    const body = await stale.text();
    expect(JSON.parse(body)).toMatchObject({
      type: 'urn:holdfast:stale-token',
      status: 409,
      token: 33,
      mark: 34,
    });
    expect(rejectionOf(409, body)).toMatchObject({ code: 'stale-token', details: { mark: 34 } });
    expect((await post(url, undefined, 'none')).status).toBe(428);
    expect((await post(url, '33x', 'bad')).status).toBe(400);
    for (const grant of [
      '{"lock":"r","token":7,"toString":1,"holder":{}}',
      '{"lock":"r","token":{"toString":1}}',
      '{"lock":{"toString":1},"token":7}',
      '{"grant":{"lock":"r","token":7},"holder":{"toString":1}}',
      '{"lock":["r",{"toString":1}],"token":7}',
      '{"lock":"r","token":7,"kind":{"toString":1}}',
      '{"lock":"r","token":7,"slot":{"toString":1}}',
      '{"grant":{"toString":1}}',
    ]) {
      expect((await post(url, grant, 'bad')).status, grant).toBe(400);
    }
    expect((await post(url, '34', 'again')).status).toBe(200);
    expect((await fetch(url)).status).toBe(200);
    expect(effects.filter(Boolean)).toEqual(['first', 'again']);
  });

  it('times out slow request headers, but not a slow upload', () => {
    const server = proxyServer(guardWith(), { upstream: 'http://127.0.0.1:1' });
    expect(server).toMatchObject({ headersTimeout: 60_000, requestTimeout: 0 });
  });
});

it('a guard with one lock shares its high-water mark across resources, even one named after the lock', async () => {
  const guard = guardWith({ lock: 'releases' });
  const enter = async (resource: string, token: number): Promise<void> => {
    const grant = JSON.stringify({ lock: 'releases', token });
    (await guard.enter(grant, resource)).leave();
  };
  await enter('releases', 9);
  await expect(enter('tags/latest', 5)).rejects.toMatchObject({ code: 'stale-token' });
});

describe('requests in flight when a newer token arrives', () => {
  it("are cut off if the service hasn't fully received them yet", async () => {
    const effects: string[] = [];
    const upstream = await listen(createServer(service(effects)));
    const guard = guardWith({ drain: 50, abortTimeout: 2_000 });
    const url = await listen(proxyServer(guard, { upstream, resource: 'r' }));
    const slow = httpRequest(url, { method: 'POST', headers: { 'holdfast-token': '33' } });
    const refused = once(slow, 'response').catch(() => []);
    slow.on('error', () => {});
    slow.write('half of ');
    await new Promise((resolve) => setTimeout(resolve, 50));
    expect((await post(url, '34', 'newer')).status).toBe(200);
    const [response] = await refused;
    if (response) expect(response.statusCode).toBe(409);
    slow.end('it');
    await new Promise((resolve) => setTimeout(resolve, 50));
    expect(effects).toEqual(['newer']);
  });

  it('are waited for if the service has fully received them', async () => {
    const effects: string[] = [];
    const upstream = await listen(
      createServer(async (request, response) => {
        let body = '';
        for await (const chunk of request) body += chunk;
        if (body === 'older') await new Promise((resolve) => setTimeout(resolve, 300));
        effects.push(body);
        response.end();
      }),
    );
    const guard = guardWith({ drain: 50, abortTimeout: 2_000 });
    const url = await listen(proxyServer(guard, { upstream, resource: 'r' }));
    const older = post(url, '33', 'older');
    await new Promise((resolve) => setTimeout(resolve, 50));
    const newer = post(url, '34', 'newer');
    expect((await older).status).toBe(200);
    expect((await newer).status).toBe(200);
    expect(effects).toEqual(['older', 'newer']);
  });

  it('have an unknown outcome if the service closes the connection without responding', async () => {
    const clock = new ManualClock();
    const received = Promise.withResolvers<Socket>();
    const upstream = await listen(
      createServer((request, response) => {
        if (request.url === '/newer') response.end();
        else request.resume().once('end', () => received.resolve(request.socket));
      }),
    );
    const guard = guardWith({ clock });
    const url = await listen(proxyServer(guard, { upstream, resource: 'r' }));
    const older = post(url, '33', 'older');
    const connection = await received.promise;
    const newer = post(`${url}/newer`, '34', 'newer');
    await expect.poll(() => clock.pending, { timeout: 30_000 }).toBe(1);
    // Advance the clock until the older request is aborted.
    clock.advance(60_000);
    await expect.poll(() => clock.pending, { timeout: 30_000 }).toBe(1);
    connection.destroy();
    const answer = await older;
    const refused = { code: 'stale-token', outcome: 'unknown' };
    expect(rejectionOf(answer.status, await answer.text())).toMatchObject(refused);
    expect((await newer).status).toBe(200);
  });

  it("are cut off if their client doesn't read a large response", async () => {
    const large = Buffer.alloc(16 * 1_024 * 1_024);
    const upstream = await listen(
      createServer((request, response) => response.end(request.url === '/' ? large : 'done')),
    );
    const guard = guardWith({ drain: 50, abortTimeout: 10_000 });
    const url = await listen(proxyServer(guard, { upstream }));
    const paused = httpRequest(url, { method: 'POST', headers: { 'holdfast-token': '33' } }).end();
    const [answer] = await once(paused, 'response');
    answer.on('error', () => {});
    expect((await post(`${url}/small`, '34', '')).status).toBe(200);
  });
});

describe('a request through the proxy', () => {
  /** Sends raw bytes, and returns the method and path of each request that the service received. */
  async function served(lines: readonly string[], body = ''): Promise<string[]> {
    const seen: string[] = [];
    const upstream = await listen(
      createServer((request, response) => {
        seen.push(`${request.method} ${request.url} ${request.headers['x-http-method-override']}`);
        request.resume();
        response.end('done');
      }),
    );
    const routes = [{ path: /^\/admin$/, resource: 'admin' }];
    const url = await listen(proxyServer(guardWith(), { upstream, resource: 'r', routes }));
    const socket = connect(Number(new URL(url).port), '127.0.0.1');
    socket.on('error', () => {});
    socket.write(`${[...lines, 'Host: a'].join('\r\n')}\r\n\r\n${body}`);
    await once(socket, 'data');
    await new Promise((resolve) => setTimeout(resolve, 50));
    socket.destroy();
    return seen;
  }

  it('never forwards a body as a separate request', async () => {
    const hidden = 'POST /hidden HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n';
    const length = `Content-Length: ${hidden.length}`;
    const chunked = `${hidden.length.toString(16)}\r\n${hidden}\r\n0\r\n\r\n`;
    const attempts: [string[], string][] = [
      [['Connection: content-length', length], hidden],
      [['Connection: close, Content-Length', length], hidden],
      [['Connection: transfer-encoding', 'Transfer-Encoding: chunked'], chunked],
      [['Connection: host, transfer-encoding', 'Transfer-Encoding: Chunked'], chunked],
      [['Transfer-Encoding: gzip, chunked'], chunked],
      [
        ['Connection: upgrade, http2-settings', 'Upgrade: h2c', 'HTTP2-Settings: AA', length],
        hidden,
      ],
      [['Upgrade: h2c', 'Expect: 100-continue', length], hidden],
      [['Transfer-Encoding: chunked', length], chunked],
    ];
    for (const [headers, body] of attempts) {
      for (const line of ['GET /open HTTP/1.1', 'POST /open HTTP/1.1\r\nHoldfast-Token: 1']) {
        const seen = await served([line, ...headers], body);
        expect(
          seen.filter((one) => !one.includes(' /open ')),
          headers[0],
        ).toEqual([]);
      }
    }
  });

  it("ignores an HTTP/2 upgrade offer, like the one that Java's HTTP client sends", async () => {
    const upstream = await listen(createServer((request, response) => request.pipe(response)));
    const url = await listen(proxyServer(guardWith(), { upstream }));
    const connections = new Agent({ keepAlive: true, maxSockets: 1 });
    closing.push(() => connections.destroy());
    const headers = {
      connection: 'Upgrade, HTTP2-Settings',
      upgrade: 'h2c',
      'http2-settings': 'AAEAAEAAAAIAAAAB',
      'holdfast-token': '1',
    };
    for (const [method, body] of [
      ['GET', ''],
      ['PUT', 'first'],
      ['PUT', 'second'],
    ] as const) {
      const out = httpRequest(url, { method, headers, agent: connections }).end(body);
      const [incoming] = await once(out, 'response');
      expect([incoming.statusCode, await text(incoming)]).toEqual([200, body]);
    }
  });

  it('forwards the method and the path that it has checked', async () => {
    expect(
      await served(['GET http://b/open?x=1 HTTP/1.1', 'X-HTTP-Method-Override: DELETE']),
    ).toEqual(['GET /open?x=1 undefined']);
    expect(await served(['GET /open/../admin HTTP/1.1'])).toEqual([]);
  });

  it('streams in both directions, and forwards headers', async () => {
    const chunk = Buffer.alloc(64 * 1_024, 'x');
    const upstream = await listen(
      createServer((request, response) => {
        response.setHeader('x-seen', String(request.headers['holdfast-token'] ?? 'none'));
        response.setHeader('set-cookie', ['a=1', 'b=2']);
        request.pipe(response);
      }),
    );
    const url = await listen(proxyServer(guardWith(), { upstream, resource: 'r' }));
    const out = httpRequest(url, { method: 'PUT', headers: { 'holdfast-token': '1' } });
    const answered = once(out, 'response');
    out.write(chunk);
    // The response starts before the request has ended, which shows that the proxy doesn't buffer
    // the request.
    const [incoming] = await answered;
    expect(incoming.headers['x-seen']).toBe('none');
    expect(incoming.headers['set-cookie']).toEqual(['a=1', 'b=2']);
    let received = 0;
    incoming.on('data', (part: Buffer) => {
      received += part.length;
    });
    for (let i = 0; i < 31; i++) if (!out.write(chunk)) await once(out, 'drain');
    out.end();
    await once(incoming, 'end');
    expect(received).toBe(32 * chunk.length);
  });

  it.each(['000 Odd', '099 Odd', '101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: x'])(
    'responds with 502 when the service responds with %j, and still accepts newer tokens',
    async (status) => {
      const service = createServer(({ socket }) =>
        socket.write(`HTTP/1.1 ${status}\r\nContent-Length: 0\r\n\r\n`),
      );
      const upstream = await listen(service);
      const url = await listen(proxyServer(guardWith(), { upstream, resource: 'r' }));
      expect((await post(url, '1', 'x')).status).toBe(502);
      expect((await post(url, '2', 'x')).status).toBe(502);
    },
  );

  it('forwards a complete response even if stray bytes follow it', async () => {
    const service = createServer(({ socket }) => socket.write('HTTP/1.1 204 No Content\r\n\r\nok'));
    const upstream = await listen(service);
    const url = await listen(proxyServer(guardWith(), { upstream, resource: 'r' }));
    expect((await post(url, '1', 'x')).status).toBe(204);
  });

  it("tells the service the client's address, and doesn't let the client forge it", async () => {
    const service = createServer(({ headers }, response) => {
      response.end(JSON.stringify([headers['x-forwarded-for'], headers['x-real-ip']]));
    });
    const upstream = await listen(service);
    const headers = { 'x-forwarded-for': '10.0.0.1', 'x-real-ip': '10.0.0.1' };
    for (const [behindProxy, seen] of [
      [false, ['127.0.0.1', null]],
      [true, ['10.0.0.1, 127.0.0.1', '10.0.0.1']],
    ] as const) {
      const url = await listen(proxyServer(guardWith(), { upstream, behindProxy }));
      expect(await (await fetch(url, { headers })).json()).toEqual(seen);
    }
  });

  it('gets a 502 if the service is unreachable, and a 501 if it asks for an upgrade', async () => {
    const gone = createServer();
    const upstream = await listen(gone);
    await new Promise((resolve) => gone.close(resolve));
    const url = await listen(proxyServer(guardWith(), { upstream, resource: 'r' }));
    expect((await post(url, '1', 'x')).status).toBe(502);
    expect((await post(url, '2', 'x')).status).toBe(502);
    const upgrade = httpRequest(url, {
      headers: { connection: 'upgrade', upgrade: 'websocket' },
    });
    upgrade.end();
    const [response] = await once(upgrade, 'response');
    expect(response.statusCode).toBe(501);
  });
});
