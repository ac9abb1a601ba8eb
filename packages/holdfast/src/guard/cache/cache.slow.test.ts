/** Tests the cache agent, both on its own and with real Varnish and nginx caches. */

import { once } from 'node:events';
import {
  type ClientRequest,
  createServer,
  request as httpRequest,
  type IncomingMessage,
  type RequestListener,
  type RequestOptions,
} from 'node:http';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, describe, expect, it } from 'vitest';
import { listening } from '#support/listening.ts';
import { MemoryMarks } from '#support/memory-marks.ts';
import { type HttpServer, startNginx, startVarnish } from '#support/servers/cache.ts';
import { installed } from '#support/servers/daemon.ts';
import { CacheAgent, type CacheAgentOptions, type CacheTarget, guardCache } from './agent.ts';
import { nginxCache, nginxLocation, varnishCache, varnishVcl } from './targets.ts';

const held = (token: number) => ({ lock: 'pages', token });

const closing: (() => unknown)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

const listen = (listener: RequestListener): Promise<string> =>
  listening(createServer(listener), closing);

/** Sends a raw request. Unlike `fetch`, this allows any path and header. */
async function get(url: string, options: RequestOptions): Promise<IncomingMessage> {
  const [incoming] = await once(httpRequest(url, options).end(), 'response');
  return incoming;
}

function startAgent(
  options: Omit<CacheAgentOptions, 'lock'>,
  marks = new MemoryMarks(),
): CacheAgent {
  const agent = new CacheAgent(marks, { lock: 'pages', ...options });
  return agent;
}

/**
 * Starts an origin server. The test sets its content version, and can make it stall in the middle
 * of a response.
 */
async function startOrigin() {
  const state = {
    version: 1,
    isVersioned: true,
    /** The delay before the response headers are sent. */
    delayMs: 0,
    /** How long to pause in the middle of a response. */
    holdMs: 0,
    /** Whether to drop the connection in the middle of a response. */
    isCut: false,
    requests: 0,
    atOnce: 0,
    mostAtOnce: 0,
    headers: {},
    hosts: new Set<unknown>(),
  };
  const url = await listen(async (request, response) => {
    const { version, isVersioned, delayMs, holdMs, isCut, headers, hosts } = state;
    state.requests++;
    state.mostAtOnce = Math.max(state.mostAtOnce, ++state.atOnce);
    response.once('close', () => state.atOnce--);
    hosts.add(request.headers.host);
    if (delayMs > 0) await pause(delayMs);
    response.writeHead(200, {
      'cache-control': 'max-age=3600',
      ...headers,
      ...(isVersioned && { 'holdfast-token': String(version) }),
      ...(!isCut && { 'content-length': '12' }),
    });
    response.write('content ');
    if (isCut) return void setImmediate(() => response.destroy());
    if (holdMs > 0) await pause(holdMs);
    response.end(String(version).padStart(4, '0'));
  });
  return { state, url };
}

type Cache = { readonly server: HttpServer; readonly target: CacheTarget };
const CACHES: Record<string, (url: string) => Promise<Cache>> = {
  Varnish: async (url) => {
    const { hostname: host, port } = new URL(url);
    const server = await startVarnish(varnishVcl({ host, port: Number(port) }));
    return { server, target: varnishCache(server.url) };
  },
  nginx: async (url) => {
    let store = '';
    const server = await startNginx(({ port, directory }) => {
      store = `${directory}/store`;
      // The nginx location has to turn off the open file cache, which would serve purged pages.
      return `open_file_cache max=1000;
        proxy_cache_path ${store} levels=1:2 keys_zone=c:1m use_temp_path=off;
        server { listen 127.0.0.1:${port}; ${nginxLocation(url, 'c')} }`;
    });
    return { server, target: nginxCache({ url: server.url, directory: store }) };
  },
};

async function setUp(kind: string) {
  const origin = await startOrigin();
  const caches: CacheTarget[] = [];
  const marks = new MemoryMarks();
  const agent = startAgent({ origin: origin.url, caches }, marks);
  const backend = await listen((request, response) => void agent.serve(request, response));
  const { server, target } = await CACHES[kind]!(backend);
  closing.push(() => server.stop());
  caches.push(target);
  const getPage = async (path = '/page'): Promise<string> =>
    await (await fetch(server.url + path)).text();
  const getWith = async (headers: Record<string, string>): Promise<string> =>
    await text(await get(`${server.url}/page`, { headers }));
  return { origin, agent, get: getPage, getWith, marks, caches };
}

it('a purge fails while a stalled cache might still store an outdated response', async () => {
  const origin = await startOrigin();
  const agent = startAgent({ origin: origin.url, caches: [], purgeTimeout: 1_500 });
  // Node.js would close the idle connection after about a second.
  const server = createServer(
    { keepAliveTimeout: 1 },
    (request, response) => void agent.serve(request, response),
  );
  const { port } = new URL(await listening(server, closing));
  const cache = connect({ port: Number(port), host: '127.0.0.1', allowHalfOpen: true });
  closing.push(() => cache.destroy());
  let received = '';
  cache
    .on('data', (chunk) => (received += chunk))
    .write('GET /page HTTP/1.1\r\nhost: a\r\nholdfast-stores-late: 1\r\n\r\n');
  await expect.poll(() => received).toContain('content 0001');
  await expect(agent.purge(held(2), '/page')).rejects.toThrow('may still store it');
  cache.end();
  await agent.purge(held(2), '/page');
});

it("a purge succeeds even if the cache starts an upload on the connection that's being closed", async () => {
  const origin = await startOrigin();
  const agent = startAgent({ origin: origin.url, caches: [] });
  const { port } = new URL(
    await listen((request, response) => void agent.serve(request, response)),
  );
  const cache = connect({ port: Number(port), host: '127.0.0.1', allowHalfOpen: true });
  closing.push(() => cache.destroy());
  let received = '';
  cache.on('data', (chunk) => (received += chunk)).on('error', () => {});
  cache.write('GET /page HTTP/1.1\r\nhost: a\r\nholdfast-stores-late: 1\r\n\r\n');
  await expect.poll(() => received).toContain('content 0001');
  const upload = `POST /form HTTP/1.1\r\nhost: a\r\ncontent-length: 500000\r\n\r\n`;
  cache.once('end', () => cache.end(upload + 'x'.repeat(500_000)));
  await agent.purge(held(2), '/page');
});

it("another client's idle connection doesn't delay a purge", async () => {
  const origin = await startOrigin();
  const agent = startAgent({ origin: origin.url, caches: [], purgeTimeout: 1_000 });
  const { port } = new URL(
    await listen((request, response) => void agent.serve(request, response)),
  );
  const monitor = connect({ port: Number(port), host: '127.0.0.1', allowHalfOpen: true });
  closing.push(() => monitor.destroy());
  let received = '';
  monitor.on('data', (chunk) => (received += chunk)).write('GET /page HTTP/1.1\r\nhost: a\r\n\r\n');
  await expect.poll(() => received).toContain('content 0001');
  await agent.purge(held(2), '/page');
});

describe.each(Object.keys(CACHES))('the cache agent with a real %s (Debian)', (kind) => {
  const present = installed(kind === 'nginx' ? 'nginx' : 'varnishd');

  it.skipIf(!present)(
    'applies purges once and in order, and rejects one that a newer purge overtook',
    async () => {
      const { origin, agent, get } = await setUp(kind);
      expect(await get()).toBe('content 0001');
      origin.state.version = 34;
      expect(await get()).toBe('content 0001');
      await agent.purge(held(34), '/page');
      expect(await get()).toBe('content 0034');
      await expect(agent.purge(held(33), '/page')).rejects.toThrow(
        'Stale fencing token 33: this resource has already seen token 34',
      );
      await agent.purge(held(34), '/page');
      const { requests } = origin.state;
      await get();
      expect(origin.state.requests).toBe(requests);
    },
  );

  it.skipIf(!present)('serves an uncacheable page to several visitors concurrently', async () => {
    const { origin, get } = await setUp(kind);
    origin.state.headers = { 'cache-control': 'no-store' };
    await get();
    origin.state.delayMs = 500;
    await Promise.all(Array.from({ length: 6 }, () => get()));
    expect(origin.state.mostAtOnce).toBeGreaterThan(1);
  });

  it.skipIf(!present)("keeps content that's newer than a delayed purge", async () => {
    const { origin, agent, get } = await setUp(kind);
    origin.state.version = 34;
    expect(await get()).toBe('content 0034');
    // The origin fails over to a replica that lags behind.
    origin.state.version = 33;
    await agent.purge(held(33), '/page');
    expect(await get()).toBe('content 0034');
  });

  it.skipIf(!present)(
    "rejects content from a lagging origin if it's older than the last purge",
    async () => {
      const { origin, agent, get } = await setUp(kind);
      origin.state.version = 33;
      await agent.purge(held(34), '/page');
      expect(await get()).toContain(
        'content with token 33, but this page was purged with token 34',
      );
      origin.state.version = 34;
      expect(await get()).toBe('content 0034');
    },
  );

  it.skipIf(!present)("purges a page under all of the site's host names", async () => {
    const { origin, agent, getWith } = await setUp(kind);
    const names = ['www.example.com', 'example.com'];
    for (const host of names) expect(await getWith({ host })).toBe('content 0001');
    origin.state.version = 2;
    await agent.purge(held(2), '/page');
    for (const host of names) expect(await getWith({ host })).toBe('content 0002');
    // All host names share one cached copy, so the origin must never see which name was used.
    expect([...origin.state.hosts]).toEqual([new URL(origin.url).host]);
  });

  it.skipIf(!present)('purges all variants of a page', async () => {
    const { origin, agent, getWith } = await setUp(kind);
    // nginx prefers the second header to `Cache-Control`.
    origin.state.headers = { vary: 'Accept-Language', 'x-accel-expires': '3600' };
    const languages = ['de', 'en', 'fr'];
    for (const language of languages) {
      expect(await getWith({ 'accept-language': language })).toBe('content 0001');
    }
    origin.state.version = 2;
    await agent.purge(held(2), '/page');
    for (const language of languages) {
      expect(await getWith({ 'accept-language': language })).toBe('content 0002');
    }
  });

  it.skipIf(!present)("never serves a logged-in client's page to another client", async () => {
    const { origin, get, getWith } = await setUp(kind);
    expect(await getWith({ authorization: 'Bearer a' })).toBe('content 0001');
    origin.state.version = 2;
    expect(await getWith({ authorization: 'Bearer b' })).toBe('content 0002');
    origin.state.version = 3;
    expect(await get()).toBe('content 0003');
  });

  it.skipIf(!present)(
    "never serves the wrong page, and doesn't cache a truncated one",
    async () => {
      const { origin, get } = await setUp(kind);
      expect(await get('/a/b')).toBe('content 0001');
      origin.state.version = 2;
      for (const other of ['/a/b?page=2', '/a%2Fb']) expect(await get(other)).toBe('content 0002');
      expect(await get('/a/b')).toBe('content 0001');
      origin.state.isCut = true;
      await get('/cut').catch(() => '');
      origin.state.isCut = false;
      expect(await get('/cut')).toBe('content 0002');
    },
  );

  it.skipIf(!present)(
    'rejects a purge from an agent that was opened for another lock',
    async () => {
      const { origin, agent, get, marks, caches } = await setUp(kind);
      await agent.purge(held(2), '/page');
      origin.state.version = 2;
      expect(await get()).toBe('content 0002');
      const other = new CacheAgent(marks, { lock: 'news', origin: origin.url, caches });
      origin.state.version = 9;
      await expect(other.purge({ lock: 'news', token: 9 }, '/page')).rejects.toThrow(
        '/page is protected by the lock "pages"',
      );
      expect(await get()).toBe('content 0002');
      await agent.purge(held(3), '/page');
      expect(await get()).toBe('content 0009');
    },
  );

  it.skipIf(!present)('a purge removes content that has no token', async () => {
    const { origin, agent, get } = await setUp(kind);
    Object.assign(origin.state, { isVersioned: false, holdMs: 300 });
    const early = get().catch(() => '');
    await pause(100);
    Object.assign(origin.state, { version: 7, isVersioned: true, holdMs: 0 });
    await agent.purge(held(7), '/page');
    await early;
    expect(await get()).toBe('content 0007');
  });

  it.skipIf(!present)('a purge removes content that has an invalid token', async () => {
    const { origin, agent, get } = await setUp(kind);
    Object.assign(origin.state, { isVersioned: false, headers: { 'holdfast-token': '0' } });
    await get();
    Object.assign(origin.state, { version: 7, isVersioned: true, headers: {} });
    await agent.purge(held(7), '/page');
    expect(await get()).toBe('content 0007');
  });

  it.skipIf(!present)(
    "doesn't cache a response that was fetched between two purges with the same token",
    async () => {
      const { origin, agent, get, caches } = await setUp(kind);
      const { state } = origin;
      Object.assign(state, { isVersioned: false, headers: { 'holdfast-token': '7' } });
      for (const slow of ['delayMs', 'holdMs']) {
        await agent.purge(held(7), '/page');
        // The agent has just fetched the page to verify its purge. Wait for the cache to store that
        // copy before we remove it, or the next request might not reach the origin.
        await get();
        await caches[0]!.purge('/page');
        const { requests, version } = state;
        Object.assign(state, { [slow]: 300 });
        const early = get().catch(() => '');
        await expect.poll(() => state.requests).toBe(requests + 1);
        Object.assign(state, { [slow]: 0, version: version + 1 });
        await agent.purge(held(7), '/page');
        await early;
        expect(await get()).toBe(`content 000${version + 1}`);
      }
    },
  );

  it.skipIf(!present)("doesn't cache a response that was fetched before a purge", async () => {
    const { origin, agent, get } = await setUp(kind);
    for (let version = 2; version < 8; version++) {
      const path = `/slow-${version}`;
      origin.state.version = 1;
      origin.state.holdMs = 60;
      const early = get(path).catch(() => '');
      await pause(version * 12);
      origin.state.version = version;
      origin.state.holdMs = 0;
      await agent.purge(held(version), path);
      await early;
      expect(await get(path)).toBe(`content ${String(version).padStart(4, '0')}`);
    }
  });
});

it('Varnish purges share a connection, even if the responses are long', async () => {
  const connections = new Set<unknown>();
  const url = await listen(({ socket }, response) => {
    connections.add(socket);
    response.end(Buffer.alloc(100_000));
  });
  const cache = varnishCache(url);
  for (let i = 0; i < 5; i++) await cache.purge('/page');
  // On a busy machine, a connection may be closed before the next purge.
  expect(connections.size).toBeLessThan(5);
});

it.each([302, 405, 503])('a purge fails if Varnish responds with %i', async (status) => {
  const url = await listen(({ url }, response) =>
    response.writeHead(url === '/page' ? status : 200, { location: '/other' }).end(),
  );
  await expect(varnishCache(url).purge('/page')).rejects.toMatchObject({
    code: 'unavailable',
    message: `Varnish responded to a purge with status ${status}.`,
  });
});

it('a purge is retried while a cache still serves content that has no token', async () => {
  // The page itself is a redirect. The agent must not follow it, because its target wasn't purged.
  const page = { location: '/other', 'cache-control': 'max-age=60' };
  const origin = await listen((_, response) =>
    response.writeHead(301, { ...page, 'holdfast-token': '7' }).end(),
  );
  let purges = 0;
  const cache = await listen((request, response) => {
    if (request.url === '/page' && purges === 2) void agent.serve(request, response);
    else response.writeHead(301, page).end();
  });
  const purge = async (): Promise<void> => void purges++;
  const agent = startAgent({ origin, caches: [{ url: cache, purge }] });
  await agent.purge(held(7), '/page');
  expect(purges).toBe(2);
});

it("later holders can retry an earlier holder's purge by passing its token as `floor`", async () => {
  const agent = startAgent({ origin: 'http://127.0.0.1:1', caches: [] });
  await agent.purge({ ...held(7), sessionId: '7' }, '/page');
  for (const token of [8, 9])
    await agent.purge({ ...held(token), sessionId: `${token}` }, '/page', { floor: 7 });
  expect(await agent.floor('/page')).toBe(7);
});

it("a page isn't cached if its path is too long to be purged", async () => {
  const headers = { 'cache-control': 'max-age=60' };
  const origin = await listen((_, response) => response.writeHead(200, headers).end());
  const agent = startAgent({ origin, caches: [] });
  const url = await listen((request, response) => void agent.serve(request, response));
  const caching = async (length: number): Promise<unknown> =>
    (await fetch(`${url}/${'a'.repeat(length - 1)}`)).headers.get('cache-control');
  await agent.purge(held(7), `/${'b'.repeat(511)}`);
  expect([await caching(512), await caching(513)]).toEqual(['max-age=60', 'no-store']);
});

it.skipIf(!installed('nginx'))(
  "a purge doesn't wait for a visitor that holds nginx's cache lock",
  async () => {
    const { origin, agent, get } = await setUp('nginx');
    origin.state.delayMs = 50_000;
    get().catch(() => {});
    await expect.poll(() => origin.state.requests).toBe(1);
    Object.assign(origin.state, { delayMs: 0, version: 2 });
    await agent.purge(held(2), '/page');
    expect(await get()).toBe('content 0002');
  },
);

it.skipIf(!installed('nginx'))(
  "nginx doesn't cache rewritten URLs or intercepted errors",
  async () => {
    let version = 1;
    const origin = await listen(({ url }, response) => {
      const status = url === '/new' && version === 1 ? 404 : 200;
      response.writeHead(status, { 'cache-control': 'max-age=3600', 'holdfast-token': version });
      response.end(String(version));
    });
    const caches: CacheTarget[] = [];
    const agent = startAgent({ origin, caches });
    const backend = await listen((request, response) => void agent.serve(request, response));
    let store = '';
    const server = await startNginx(({ port, directory }) => {
      store = `${directory}/store`;
      return `proxy_cache_path ${store} levels=1:2 keys_zone=c:1m use_temp_path=off;
      server { listen 127.0.0.1:${port}; rewrite ^/old$ /page; proxy_intercept_errors on; error_page 404 /page;
        ${nginxLocation(`${backend}/`, 'c')} }`;
    });
    closing.push(() => server.stop());
    caches.push(nginxCache({ url: server.url, directory: store }));
    const readAll = (): Promise<string[]> =>
      Promise.all(
        ['/page', '/old', '//page', '/%70age', '/new'].map(async (path) =>
          text(await get(server.url, { path })),
        ),
      );
    await readAll();
    version = 2;
    for (const path of ['/page', '/new']) await agent.purge(held(2), path);
    expect(await readAll()).toEqual(['2', '2', '2', '2', '2']);
  },
);

it("a cache still gets the purge if it doesn't respond to the agent's verification request", async () => {
  const url = await listen((request) => request.socket.destroy());
  let purges = 0;
  const caches = [{ url, purge: async () => void purges++ }];
  const agent = startAgent({ origin: url, caches, purgeTimeout: 1 });
  await expect(agent.purge(held(7), '/page')).rejects.toMatchObject({ code: 'unavailable' });
  expect(purges).toBe(1);
});

it('a purge eventually fails with the reason if a cache keeps serving old content', async () => {
  const url = await listen((_, response) =>
    response.writeHead(200, { 'holdfast-token': '6' }).end(),
  );
  const caches = [{ url, purge: async () => {} }];
  const agent = startAgent({ origin: url, caches, purgeTimeout: 100 });
  await expect(agent.purge(held(7), '/page')).rejects.toMatchObject({
    code: 'unavailable',
    message: expect.stringContaining('it still serves token 6'),
  });
});

it("doesn't contact the origin for a client that disconnected while the high-water mark was being read", async () => {
  const { state, url: origin } = await startOrigin();
  const marks = new MemoryMarks();
  const readMark = marks.mark.bind(marks);
  const agent = startAgent({ origin, caches: [] }, marks);
  const served = new Promise<void>((resolve) => {
    void listen(async (request, response) => {
      marks.mark = async (path) => {
        leaving.destroy();
        await once(response, 'close');
        return await readMark(path);
      };
      await agent.serve(request, response);
      resolve();
    }).then((url) => {
      leaving = httpRequest(`${url}/page`).on('error', () => {});
      leaving.end();
    });
  });
  let leaving: ClientRequest;
  await served;
  await pause(50);
  expect(state.requests).toBe(0);
});

it.each([
  ['200 OK\r\nTrailer: x', 200],
  ['000 Odd', 502],
])('the agent survives an origin that responds with %j', async (status, passedOn) => {
  const origin = await listen(({ socket }) =>
    socket.write(`HTTP/1.1 ${status}\r\nContent-Length: 0\r\n\r\n`),
  );
  const agent = startAgent({ origin, caches: [] });
  const url = await listen((request, response) => void agent.serve(request, response));
  // Only a chunked response may announce trailers.
  expect((await fetch(url, { method: 'HEAD' })).status).toBe(passedOn);
});

describe("the cache agent's purge endpoint", () => {
  it('responds with 204 to a valid token, 409 to a stale one, and 400 to a malformed one', async () => {
    const origin = await startOrigin();
    const agent = startAgent({ origin: origin.url, caches: [] });
    const url = await listen((request, response) => void agent.control(request, response));
    const purge = async (token: string): Promise<number> =>
      (await fetch(`${url}/page`, { method: 'POST', headers: { 'holdfast-token': token } })).status;
    expect([await purge('34'), await purge('33'), await purge('x')]).toEqual([204, 409, 400]);
    expect(await agent.floor('//page')).toBe(34);
  });
});

it("only lets caches store the response to an authenticated request if it's marked as shareable", async () => {
  let control = '';
  const origin = await listen((_, response) =>
    response.writeHead(200, { 'cache-control': control, 'holdfast-token': '1' }).end(),
  );
  const agent = startAgent({ origin, caches: [] });
  const url = await listen((request, response) => void agent.serve(request, response));
  const headers = { authorization: 'Bearer a' };
  for (const shared of ['public, max-age=60', 'max-age=0,S-MaxAge=60', 'must-revalidate']) {
    control = shared;
    expect((await fetch(url, { headers })).headers.get('cache-control')).toBe(shared);
  }
  for (control of ['max-age=60', 'max-age=60, x-public', 'max-age=60, x="public"']) {
    expect((await fetch(url, { headers })).headers.get('cache-control')).toBe('no-store');
    expect((await fetch(url)).headers.get('cache-control')).toBe(control);
  }
});

it('strips conditional headers from reads, because a cache could combine a 304 with an old page', async () => {
  const origin = await listen(({ headers }, response) => {
    const isConditional = headers['if-none-match'] ?? headers['if-modified-since'];
    response.writeHead(isConditional ? 304 : 200).end();
  });
  const agent = startAgent({ origin, caches: [] });
  const url = await listen((request, response) => void agent.serve(request, response));
  const headers = { 'if-none-match': '"1"', 'if-modified-since': new Date(0).toUTCString() };
  expect((await get(url, { headers })).statusCode).toBe(200);
});

it('forwards the conditional and method override headers of a write', async () => {
  const origin = await listen(({ headers }, response) => {
    response.end(`${headers['if-none-match']} ${headers['x-http-method-override']}`);
  });
  const agent = startAgent({ origin, caches: [] });
  const url = await listen((request, response) => void agent.serve(request, response));
  const headers = { 'if-none-match': '*', 'x-http-method-override': 'PUT' };
  expect(await (await fetch(url, { method: 'POST', headers })).text()).toBe('* PUT');
});

it("the cache agent can't be opened for a semaphore", () => {
  const options = {
    lock: 'pages',
    kind: 'semaphore',
    marks: 'unused',
    caches: [],
  } as const;
  return expect(guardCache('http://127.0.0.1:1', options)).rejects.toThrow("can't protect pages");
});

it('serves an ambiguous path, such as /a/../page, with `no-store`', async () => {
  const origin = await startOrigin();
  const agent = startAgent({ origin: origin.url, caches: [] });
  const url = await listen((request, response) => void agent.serve(request, response));
  const storedAs = async (path: string): Promise<string | undefined> => {
    const incoming = await get(url, { path });
    expect(await text(incoming), path).toBe('content 0001');
    return incoming.headers['cache-control'];
  };
  expect(await storedAs('/page')).toBe('max-age=3600');
  for (const path of ['/a/../page', '/page;a/b', '/page%00', '/a+b', '//page']) {
    expect(await storedAs(path), path).toBe('no-store');
  }
  await expect(agent.purge(held(2), '/a/../page')).rejects.toThrow("doesn't need to be purged");
});

it("serves a URL with a query string, even if its content is older than the path's last purge", async () => {
  const origin = await listen((_, response) => response.setHeader('holdfast-token', '1').end('2'));
  const agent = startAgent({ origin, caches: [] });
  const url = await listen((request, response) => agent.serve(request, response));
  await agent.purge(held(2), '/news');
  const { status, headers } = await fetch(`${url}/news?page=2`);
  expect([status, headers.get('cache-control')]).toEqual([200, 'no-store']);
  await expect(agent.purge(held(2), '/item?id=1')).rejects.toThrow('they have a query string');
  await expect(agent.purge(held(2), 'news')).rejects.toThrow('must start with a slash');
  await expect(agent.purge(held(2), '')).rejects.toThrow('must start with a slash');
  expect(await agent.floor('/item')).toBe(0);
});

it('forwards the response to a write, even if its content predates a purge', async () => {
  const origin = await listen((_, response) =>
    response.setHeader('holdfast-token', '1').end('saved'),
  );
  const agent = startAgent({ origin, caches: [] });
  const url = await listen((request, response) => agent.serve(request, response));
  await agent.purge(held(2), '/page');
  expect((await fetch(`${url}/page`)).status).toBe(503);
  const { status, headers } = await fetch(`${url}/page`, { method: 'POST', body: 'new' });
  expect([status, headers.get('cache-control')]).toEqual([200, 'no-store']);
});
