/** Tests `guardedService` against a handler and a proxy, through the public API. */

import { createServer, type IncomingMessage, type RequestListener } from 'node:http';
import { text } from 'node:stream/consumers';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, describe, expect, it } from 'vitest';
import { untilCollected } from '#support/garbage.ts';
import { useHandle } from '#support/guards/handle-error.ts';
import { listening } from '#support/listening.ts';
import { freshDirectory } from '#support/servers/daemon.ts';
import { ManualClock } from '../../base/clock.ts';
import { connect, HoldfastError } from '../../index.ts';
import {
  type GuardProxyOptions,
  guardedService,
  guardHttp,
  guardProxy,
  type HttpGuardOptions,
  problemOf,
} from './index.ts';

const closing: (() => unknown)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

type Handler = (request: IncomingMessage) => Promise<string>;

const serve = (listener: RequestListener) => listening(createServer(listener), closing);
const held = (token: number, lock = 'list') => ({ lock, token });
const read = async (send: typeof fetch) => (await send('/list')).text();
const write = (body: string) => (send: typeof fetch) => send('/list', { method: 'PUT', body });

/** Creates a handler that stores a single string. */
function storage(beforeWrite?: () => unknown): Handler {
  let stored = '';
  return async (request) => {
    if (request.method !== 'PUT') return stored;
    const body = await text(request);
    await beforeWrite?.();
    stored = body;
    return '';
  };
}

async function inHandler(handle: Handler, options?: HttpGuardOptions): Promise<string> {
  const guard = await guardHttp(freshDirectory('marks'), options);
  closing.push(() => guard.close());
  return await serve(async (request, response) => {
    try {
      const options = { resource: request.url!.slice(1), response, publicReads: true };
      response.end(await guard.withFence(request, () => handle(request), options));
    } catch (error) {
      const { status, headers, body } = problemOf(error);
      response.writeHead(status, headers).end(body);
    }
  });
}

async function behindProxy(handle: Handler, options?: Partial<GuardProxyOptions>): Promise<string> {
  const upstream = await serve(async (request, response) => response.end(await handle(request)));
  const proxy = await guardProxy(upstream, {
    marks: freshDirectory('marks'),
    routes: [{ methods: ['PUT'], path: /^\/(\w+)$/, resource: (match) => match[1]! }],
    ...options,
  });
  closing.push(() => proxy.close());
  return await listening(proxy.server, closing);
}

describe.each<[string, typeof inHandler]>([
  ['a handler', inHandler],
  ['a proxy', behindProxy],
  [
    'a proxy that reuses connections',
    (handle, more) => behindProxy(handle, { ...more, reuseConnections: true }),
  ],
])('%s', (_name, start) => {
  it.each([
    ["rejects a stale write between the next holder's read and write", true, 'stale-token'],
    ['control: loses that write if the next holder reads without its grant', false, 'acknowledged'],
  ])('%s', async (_name, isFenced, outcome) => {
    const url = await start(storage());
    const plain: typeof fetch = (path) => fetch(url + path);
    await using locks = await connect('memory:');
    await using service = await guardedService(url, { locks });
    // A serialized grant doesn't notice when its lock is released.
    const old = await service.withLock('list', async (send, grant) => ({
      list: await read(send),
      grant: String(grant),
    }));
    await service.withLock('list', async (send) => {
      const list = await read(isFenced ? send : plain);
      const late = service.withFence(old.grant, write(`${old.list}A`));
      expect(
        await late.then(
          () => 'acknowledged',
          ({ code }) => code,
        ),
      ).toBe(outcome);
      await write(`${list}B`)(send);
    });
    expect(await read(plain)).toBe('B');
  });

  it("makes a read wait for the previous holder's in-flight write", async () => {
    const begun = Promise.withResolvers<void>();
    const slow = storage(() => {
      begun.resolve();
      return pause(100);
    });
    const service = await guardedService(await start(slow));
    const older = service.withFence(held(1), write('A'));
    await begun.promise;
    expect(await service.withFence({ lock: ['a', 'list'], token: 2 }, read)).toBe('A');
    await older;
  });

  it('fences off older holders after a read whose header is just a token number', async () => {
    const url = await start(storage());
    const { headers } = await fetch(`${url}/list`, { headers: { 'holdfast-token': '2' } });
    expect(headers.get('holdfast-fenced')).toBe('2');
    await expect((await guardedService(url)).withFence(held(1), write('A'))).rejects.toThrow(
      'Stale fencing token',
    );
  });

  it('calls `onReject` once for each rejected request', async () => {
    const refused: string[] = [];
    const [begun, finish] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const hanging = storage(() => {
      begun.resolve();
      return finish.promise;
    });
    const url = await start(hanging, {
      drain: '1ms',
      abortTimeout: '1ms',
      onReject: ({ error }) => refused.push(error.code),
    });
    const put = async (path: string, grant?: object) => {
      const headers = { 'holdfast-token': JSON.stringify(grant) ?? '' };
      const { status } = await fetch(url + path, { method: 'PUT', headers });
      return [status, ...refused.splice(0)];
    };
    const older = put('/list', { ...held(2), backendId: 'A' });
    await begun.promise;
    expect(await put('/list')).toEqual([428, 'invalid-token']);
    expect(await put('/a//b', held(2))).toEqual([400, 'invalid-argument']);
    expect(await put('/list', held(1))).toEqual([409, 'stale-token']);
    expect(await put('/new', { ...held(9, 'new'), backendId: 'B' })).toEqual([
      403,
      'backend-mismatch',
    ]);
    // The `stale-token` rejection comes from aborting the hanging request.
    expect(await put('/list', held(3))).toEqual([503, 'stale-token', 'conflict']);
    finish.resolve();
    await older.catch(() => {});
  });

  it('rejects a token whose high-water mark has been pruned', async () => {
    const clock = new ManualClock();
    const service = await guardedService(await start(storage(), { clock, markRetention: '1d' }));
    await service.withFence(held(5), write('A'));
    clock.advance(3 * 86_400_000);
    await service.withFence(held(6, 'other'), (send) => send('/other'));
    await expect(service.withFence(held(4), write('B'))).rejects.toMatchObject({
      code: 'token-too-old',
    });
    expect(await service.withFence(held(7), read)).toBe('A');
  });
});

it("a read through a proxy doesn't use up a single-use token", async () => {
  const routes = [{ path: /^\/list$/, resource: 'list', rule: 'single-use' }] as const;
  const service = await guardedService(await behindProxy(storage(), { routes }));
  await service.withFence(held(2), (send) => send('/search?q=milk'));
  await expect(service.withFence(held(1), write('A'))).rejects.toThrow('Stale fencing token');
  await service.withFence(held(2), write('B'));
  await expect(service.withFence(held(2), write('B'))).rejects.toThrow('only once');
});

it('a proxy with `reuseConnections` sends uploads over one connection', async () => {
  const sockets = new Set();
  const echo: Handler = (request) => {
    sockets.add(request.socket);
    return text(request);
  };
  const service = await guardedService(await behindProxy(echo, { reuseConnections: true }));
  for (const body of ['a', 'b'.repeat(200_000), '', 'c']) {
    expect(await (await service.withFence(held(1), write(body))).text()).toBe(body);
  }
  expect(sockets.size).toBe(1);
});

describe("a holder's fetch", () => {
  it.each([
    ['without an acknowledgement', 200, {}, 'unsupported'],
    ['for another token', 200, { 'holdfast-fenced': '1' }, 'unsupported'],
    ['that redirects', 307, { 'holdfast-fenced': '2', location: '/' }, 'unsupported'],
    ['from a gateway', 502, {}, 'unavailable'],
  ])('throws on a response %s', async (_name, status, headers, code) => {
    const url = await serve((_request, response) => response.writeHead(status, headers).end());
    const sent = (await guardedService(url)).withFence(held(2), write('A'));
    await expect(sent).rejects.toMatchObject({ code, outcome: 'unknown' });
  });

  it('sends nothing to another origin, for another lock, or after its callback or grant has ended', async () => {
    const refused: string[] = [];
    await using locks = await connect('memory:');
    const service = await guardedService('http://127.0.0.1:1', {
      locks,
      onReject: ({ error }) => refused.push(error.code),
    });
    const released = async (send: typeof fetch, grant: AsyncDisposable) => {
      await grant[Symbol.asyncDispose]();
      await write('A')(send);
    };
    for (const [code, call] of Object.entries({
      'invalid-argument': () => useHandle(service, held(1), (send) => send('//127.0.0.1:2/list')),
      'wrong-lock': () => service.withFence(held(1), read, { lock: 'other' }),
      closed: () => service.withFence(held(1), (send) => send).then(write('A')),
      'lock-lost': () => service.withLock('list', released),
    })) {
      const outcome = code === 'lock-lost' ? 'unknown' : 'rejected';
      await expect(call()).rejects.toMatchObject({ code, outcome });
    }
    expect(refused).toEqual(['wrong-lock', 'lock-lost']);
  });

  it('reports a request with a stale token as rejected, even after an earlier write', async () => {
    const service = await guardedService(await inHandler(storage()));
    const work = useHandle(service, held(1), async (send) => {
      await write('A')(send);
      await service.withFence(held(2), read);
      await write('B')(send);
    });
    await expect(work).rejects.toMatchObject({ code: 'stale-token', outcome: 'rejected' });
  });

  it('has an unknown outcome if the callback notices that it lost the lock after a write', async () => {
    await using locks = await connect('memory:');
    const service = await guardedService(await inHandler(storage()), { locks });
    const work = service.withLock('list', async (send, grant) => {
      await write('A')(send);
      await grant.release();
      grant.ensureHeld();
    });
    await expect(work).rejects.toMatchObject({ code: 'lock-lost', outcome: 'unknown' });
  });

  it('has an unknown outcome if another call in the callback is rejected', async () => {
    const service = await guardedService('http://127.0.0.1:1');
    const inner = new HoldfastError('unavailable', 'The connection was reset.');
    const call = service.withFence(held(1), () => Promise.reject(inner));
    await expect(call).rejects.toMatchObject({ code: 'unavailable', outcome: 'unknown' });
  });

  it("doesn't keep a finished request's signal while the callback is still running", async () => {
    const signals: WeakRef<AbortSignal>[] = [];
    const service = await guardedService(await inHandler(storage()), {
      fetch(request, init) {
        signals.push(new WeakRef(init.signal!));
        return fetch(request, init);
      },
    });
    const { signal } = new AbortController();
    await service.withFence(held(1), async (send) => {
      for (let count = 0; count < 20; count++) await (await send('/list', { signal })).text();
      // The HTTP client may still refer to the last request on each of its connections.
      await untilCollected(signals.slice(0, 10), 'the signals');
    });
  });

  it('compares only the name of the lock, not its kind', async () => {
    const service = await guardedService('http://127.0.0.1:1');
    const grant = { ...held(5), kind: 'read-write-lock', mode: 'write' } as const;
    expect(await service.withFence(grant, () => 'ran', { lock: 'list' })).toBe('ran');
  });

  it("is aborted by the call's signal, the request's signal, or closing the guard", async () => {
    const service = await guardedService(await serve(() => {}));
    const signal = AbortSignal.timeout(20);
    const calls = [
      service.withFence(held(1), read, { signal }),
      service.withFence(held(1), (send) => send('/', { signal })),
      service.withFence(held(1), read),
    ].map((call) => call.catch(({ code }) => code));
    await calls[0];
    await service.close();
    expect(await Promise.all(calls)).toEqual(['deadline-exceeded', 'deadline-exceeded', 'closed']);
  });
});
