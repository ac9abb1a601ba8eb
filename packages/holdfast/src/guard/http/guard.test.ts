/** Tests `guard.withFence` in request handlers, using the real frameworks. */

import { once } from 'node:events';
import { createWriteStream } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer, request as httpRequest, type Server, type ServerResponse } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable, Transform } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { setTimeout as pause } from 'node:timers/promises';
import { serve as serveHono } from '@hono/node-server';
import express, { type ErrorRequestHandler } from 'express';
import fastify from 'fastify';
import { Hono } from 'hono';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { useHandle } from '#support/guards/handle-error.ts';
import { listening } from '#support/listening.ts';
import { MemoryMarks } from '#support/memory-marks.ts';
import { HoldfastError } from '../../model/errors.ts';
import { Turnstile } from '../gate/turnstile.ts';
import { FileMarks } from '../marks/mark-store.ts';
import { MarkTable } from '../marks/mark-table.ts';
import { HttpGuard, type RequestHandle } from './guard.ts';
import { problemOf, rejectionOf } from './problems.ts';
import { guardedService } from './service.ts';

const closing: (() => unknown)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0)) await close();
});

const listen = (server: Server): Promise<string> => listening(server, closing);

type Work = (admitted: RequestHandle) => Promise<string>;
type Start = (guard: HttpGuard, work: Work) => Promise<string>;

const startNode: Start = (guard, work) =>
  listen(
    createServer(async (request, response) => {
      try {
        response.end(await guard.withFence(request, work, { resource: 'r', response }));
      } catch (error) {
        const { status, headers, body } = problemOf(error);
        response.writeHead(status, headers).end(body);
      }
    }),
  );

const startExpress =
  (onError?: ErrorRequestHandler): Start =>
  (guard, work) => {
    const app = express().set('env', 'test');
    app.put('/', async (request, response) => {
      response.send(await guard.withFence(request, work, { resource: 'r', response }));
    });
    if (onError) app.use(onError);
    return listen(createServer(app));
  };

const startFastify =
  (hasProblems: boolean): Start =>
  async (guard, work) => {
    const app = fastify();
    app.put('/', (request, reply) =>
      guard.withFence(request, work, { resource: 'r', response: reply }),
    );
    if (hasProblems) {
      app.setErrorHandler((error, _request, reply) => {
        if (!HoldfastError.is(error)) throw error;
        const { status, headers, body } = problemOf(error);
        reply.code(status).headers(headers).send(body);
      });
    }
    await app.ready();
    return await listen(app.server);
  };

const startHono: Start = (guard, work) => {
  const app = new Hono().put('/', async (c) =>
    c.text(await guard.withFence(c.req.raw, work, { resource: 'r', response: c })),
  );
  return listen(serveHono({ fetch: app.fetch, port: 0, hostname: '127.0.0.1' }) as Server);
};

/** The error handler that the documentation shows for each framework. */
const PROBLEMS: Readonly<Record<string, Start>> = {
  'node:http': startNode,
  Express: startExpress((error, _request, response, next) => {
    if (!HoldfastError.is(error)) return next(error);
    const { status, headers, body } = problemOf(error);
    response.status(status).set(headers).send(body);
  }),
  Fastify: startFastify(true),
  Hono: startHono,
};

const KINDS: Readonly<Record<string, Start>> = {
  'node:http': startNode,
  Express: startExpress(),
  Fastify: startFastify(false),
  Hono: startHono,
};

const put = (url: string, token?: unknown, signal: AbortSignal | null = null): Promise<Response> =>
  fetch(url, { method: 'PUT', signal, headers: token ? { 'holdfast-token': String(token) } : {} });

const newGuard = (options = {}): HttpGuard => new HttpGuard(new MemoryMarks(), options);

describe.each(Object.entries(KINDS))('a handler of %s', (_kind, start) => {
  it('runs for a valid token, and responds with the matching 4xx status otherwise', async () => {
    const url = await start(newGuard(), async ({ token, resource }) => `${resource} ${token}`);
    const answer = await put(url, '34');
    expect([answer.status, await answer.text()]).toEqual([200, 'r 34']);
    expect((await put(url, '33')).status).toBe(409);
    expect((await put(url)).status).toBe(428);
    expect((await put(url, '33x')).status).toBe(400);
    expect((await put(url, '{"lock":"q","token":35}')).status).toBe(403);
  });

  it('tells a `guardedService` client whether its grant was accepted, and if not, why', async () => {
    await using service = await guardedService(await start(newGuard(), async () => 'done'));
    const send = (lock: string, token: number) =>
      useHandle(service, { lock, token }, async (fetch) =>
        (await fetch('/', { method: 'PUT' })).text(),
      );
    expect(await send('r', 34)).toBe('done');
    await expect(send('r', 33)).rejects.toMatchObject({ code: 'stale-token', outcome: 'rejected' });
    await expect(send('q', 35)).rejects.toMatchObject({ code: 'wrong-lock', outcome: 'rejected' });
  });

  it('responds with 409 when a newer holder interrupts its callback', async () => {
    const url = await start(newGuard({ drain: 0 }), async ({ token, signal, ensure }) => {
      if (token !== 33) return 'done';
      begun.resolve();
      await once(signal, 'abort');
      ensure();
      return 'late';
    });
    const begun = Promise.withResolvers<void>();
    const older = put(url, '33');
    await begun.promise;
    expect((await put(url, '34')).status).toBe(200);
    expect((await older).status).toBe(409);
  });

  it('keeps running after its client disconnects, and the next holder waits for it', async () => {
    const [begun, finish] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const stored: string[] = [];
    const url = await start(newGuard({ drain: 0, abortTimeout: 20 }), async ({ token }) => {
      begun.resolve();
      if (token === 33) await finish.promise;
      stored.push(String(token));
      return 'done';
    });
    const client = new AbortController();
    const older = put(url, '33', client.signal);
    await begun.promise;
    client.abort();
    await expect(older).rejects.toThrow();
    const refused = await put(url, '34');
    expect([refused.status, refused.headers.get('retry-after')]).toEqual([503, '1']);
    finish.resolve();
    await expect.poll(async () => (await put(url, '34')).status).toBe(200);
    expect(stored.slice(0, 2)).toEqual(['33', '34']);
  });
});

it.each(Object.entries(PROBLEMS))('%s can send the problem document', async (_kind, start) => {
  const url = await start(newGuard(), async () => 'done');
  await put(url, '34');
  const stale = await put(url, '33');
  expect(stale.headers.get('content-type')).toContain('application/problem+json');
  const refusal = rejectionOf(stale.status, await stale.text());
  expect(refusal).toMatchObject({ code: 'stale-token', details: { token: 33, mark: 34 } });
  const ended = await put(url, '{"lock":"r","token":"35","held":false}');
  expect(rejectionOf(ended.status, await ended.text())).toMatchObject({ code: 'lock-lost' });
});

it.each(['Express', 'Fastify'])('%s handles unrelated errors as usual', async (kind) => {
  const invalid = Object.assign(new Error('the name is too long'), {
    status: 422,
    statusCode: 422,
  });
  const url = await PROBLEMS[kind]!(newGuard(), () => Promise.reject(invalid));
  expect((await put(url, '34')).status).toBe(422);
});

type Handle = (save: () => Promise<void>, response: ServerResponse) => Promise<unknown>;

/** Starts a write with token 33 that runs until `finish()`, and disconnects its client. */
async function leaveDuring(handle: Handle) {
  const [begun, finished] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const stored: string[] = [];
  const guard = newGuard();
  const app = express().set('env', 'test');
  app.put('/', async (request, response) => {
    await guard.withFence(
      request,
      ({ token, ensure }) => {
        const save = async (): Promise<void> => {
          begun.resolve();
          if (token === 33) await finished.promise;
          ensure();
          stored.push(String(token));
        };
        return handle(save, response);
      },
      { resource: 'r' },
    );
    response.end();
  });
  const url = await listen(createServer(app));
  const client = new AbortController();
  const older = put(url, '33', client.signal).then((answer) => answer.text());
  await begun.promise;
  client.abort();
  await expect(older).rejects.toThrow();
  return { stored, finish: () => finished.resolve(), newer: () => put(url, '34') };
}

async function* steps(save: () => Promise<void>): AsyncGenerator<string> {
  yield 'saving';
  await save();
  yield 'saved';
}

describe('after a client disconnects during a write', () => {
  it.each<[string, Handle]>([
    ['with a callback', (save) => new Promise<void>((done) => void save().then(done))],
    [
      'in a loop that writes the response',
      async (save, response) => {
        for await (const line of steps(save)) response.write(line);
      },
    ],
    ['in a generator', (save, response) => pipeline(steps(save), response)],
    [
      'a stream from a generator',
      (save, response) => pipeline(Readable.from(steps(save)), response),
    ],
  ])('the next holder waits for the write to finish: %s', async (_name, handle) => {
    const { stored, finish, newer } = await leaveDuring(handle);
    const waiting = newer();
    await pause(50);
    expect(stored).toEqual([]);
    finish();
    expect((await waiting).status).toBe(200);
    expect(stored).toEqual(['33', '34']);
  });

  it.each<[string, Handle]>([
    [
      'a stream',
      (save, response) => {
        const source = new Readable({ read: () => {} });
        source.push('saving');
        save().then(
          () => source.push(null),
          (error) => source.destroy(error),
        );
        return pipeline(source, response);
      },
    ],
    [
      'a transform',
      (save, response) => {
        const transform = new Transform({
          transform: (chunk, _encoding, done) => void save().then(() => done(null, chunk), done),
        });
        return pipeline(Readable.from(['x']), transform, response);
      },
    ],
  ])(
    '`ensure()` rejects a write that the callback is no longer awaiting: %s',
    async (_name, handle) => {
      const { stored, finish, newer } = await leaveDuring(handle);
      expect((await newer()).status).toBe(200);
      finish();
      await pause(50);
      expect(stored).toEqual(['34']);
    },
  );
});

it('an upload that uses the signal is aborted when a newer holder arrives, even if its client is paused', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'holdfast-upload-'));
  closing.push(() => rm(directory, { recursive: true }));
  const guard = newGuard({ drain: 20 });
  const statuses: number[] = [];
  const server = createServer(async (request, response) => {
    const file = createWriteStream(join(directory, 'upload'));
    const upload = guard.withFence(request, ({ signal }) => pipeline(request, file, { signal }), {
      resource: 'r',
    });
    const status = await upload.then(
      () => 200,
      (error) => problemOf(error).status,
    );
    statuses.push(status);
    response.writeHead(status).end();
  });
  const url = await listen(server);
  const paused = httpRequest(url, { method: 'PUT', headers: { 'holdfast-token': '33' } });
  paused.on('error', () => {}).write('half');
  await once(server, 'request');
  expect((await put(url, '34')).status).toBe(200);
  expect(statuses).toEqual([409, 200]);
});

describe('withFence', () => {
  const request = { headers: { 'holdfast-token': '5' } };

  it("explains the correct usage when it's called in a way that would protect nothing", async () => {
    const run = (...args: unknown[]): Promise<unknown> =>
      Reflect.apply(HttpGuard.prototype.withFence, newGuard(), args);
    const work = async (): Promise<void> => {};
    for (const [args, problem] of [
      [[request], 'must be a function, but got undefined. Call `guard.withFence('],
      [
        [request, () => {}, { resource: 'r' }],
        "The callback didn't return a promise. Call `guard.withFence(",
      ],
      [[{ raw: request }, work, { resource: 'r' }], 'using Hono, pass `c.req.raw`'],
      [[request, work, { resource: 'releases/undefined' }], 'a route parameter is missing'],
      [[request, work, { resource: 'r', rule: 'once' }], "`rule` option must be 'reusable'"],
      [[request, work, { resource: 'r', single: true }], 'Unknown option "single"'],
    ] as const) {
      await expect(run(...args)).rejects.toMatchObject({
        code: 'invalid-argument',
        message: expect.stringContaining(problem),
      });
    }
  });

  it('rejects a second call with the same token if the rule is "single-use"', async () => {
    const guard = newGuard();
    const buy = () =>
      guard.withFence(request, async () => 'sold', { resource: 'tickets', rule: 'single-use' });
    expect(await buy()).toBe('sold');
    await expect(buy()).rejects.toMatchObject({ code: 'stale-token', status: 409 });
  });

  it('rejects new resource names once the high-water mark file is full, because clients can make them up', async () => {
    const root = await mkdtemp(join(tmpdir(), 'holdfast-marks-'));
    const marks = FileMarks.open(root);
    closing.push(() => marks.close().then(() => rm(root, { recursive: true })));
    const guard = new HttpGuard(marks, {});
    const run = (token: string, name: string): Promise<string> =>
      guard.withFence({ headers: { 'holdfast-token': token } }, async () => 'done', {
        resource: name,
      });
    await run('1', 'known');
    const size = vi.spyOn(MarkTable.prototype, 'sizeBytes', 'get').mockReturnValue(2 ** 28);
    closing.push(() => size.mockRestore());
    const refused = { code: 'resource-exhausted', status: 503, outcome: 'rejected' };
    await expect(run('1', 'new')).rejects.toMatchObject(refused);
    expect(await marks.mark('new')).toEqual({ token: 0 });
    expect(await run('2', 'known')).toBe('done');
  });

  it('never tells a client to retry a request that may have taken effect', async () => {
    const guard = newGuard();
    const within = newGuard({ drain: 0, abortTimeout: 0 });
    const finish = Promise.withResolvers<void>();
    const older = within.withFence({ headers: { 'holdfast-token': '4' } }, () => finish.promise, {
      resource: 'q',
    });
    const failures: [string, () => Promise<unknown>][] = [
      [
        'unknown',
        () => Promise.reject(new HoldfastError('unavailable', 'a', { outcome: 'unknown' })),
      ],
      ['rejected', () => Promise.reject(new HoldfastError('conflict', 'a'))],
      ['refused within', () => within.withFence(request, async () => {}, { resource: 'q' })],
    ];
    for (const [name, work] of failures) {
      const error = await guard
        .withFence(request, work, { resource: 'r' })
        .catch((thrown) => thrown);
      expect(error, name).not.toHaveProperty('status');
      const { status, headers, body } = problemOf(error);
      expect([status, headers['retry-after']], name).toEqual([500, undefined]);
      expect(JSON.parse(body), name).toMatchObject({ status: 500, outcome: 'unknown' });
    }
    const refused = await within
      .withFence(request, async () => {}, { resource: 'q' })
      .catch((thrown) => thrown);
    expect(problemOf(refused)).toMatchObject({ status: 503, headers: { 'retry-after': '1' } });
    finish.resolve();
    await older;
  });

  it('reports an unknown outcome if the token is found to be stale after the callback has started', async () => {
    const guard = newGuard({ drain: 0 });
    const marks = new MemoryMarks();
    const other = new HttpGuard(marks);
    await other.withFence({ headers: { 'holdfast-token': '9' } }, async () => {}, {
      resource: 'q',
    });
    const newer = { headers: { 'holdfast-token': '6' } };
    const steps: [string, (admitted: RequestHandle) => Promise<unknown>][] = [
      ['another guard', () => other.withFence(request, async () => {}, { resource: 'q' })],
      ['a guard without HTTP', () => new Turnstile(marks).enter({ lock: 'q', token: 5 }, 'q')],
      [
        'ensure()',
        async ({ signal, ensure }) => {
          void guard.withFence(newer, async () => {}, { resource: 'r' });
          await once(signal, 'abort');
          ensure();
        },
      ],
    ];
    for (const [name, step] of steps) {
      const error = await guard
        .withFence(request, step, { resource: 'r' })
        .catch((thrown) => thrown);
      const refused = { code: 'stale-token', outcome: 'unknown' };
      expect(error, name).toMatchObject(refused);
      const { status, body } = problemOf(error);
      expect(rejectionOf(status, body), name).toMatchObject(refused);
    }
    const late = await guard
      .withFence(request, async () => {}, { resource: 'r' })
      .catch((thrown) => thrown);
    expect(rejectionOf(409, problemOf(late).body)).toMatchObject({ outcome: 'rejected' });
  });

  it("aborts its signal when the callback throws, so that leftover tasks can't write later", async () => {
    const guard = newGuard();
    const stored: string[] = [];
    const broken = new Error('broken');
    const late = Promise.withResolvers<void>();
    const work = async ({ signal }: RequestHandle): Promise<void> => {
      const save = async (): Promise<void> => {
        await late.promise;
        signal.throwIfAborted();
        stored.push('5');
      };
      await Promise.all([save(), Promise.reject(broken)]);
    };
    await expect(guard.withFence(request, work, { resource: 'r' })).rejects.toBe(broken);
    await guard.withFence({ headers: { 'holdfast-token': '6' } }, async () => stored.push('6'), {
      resource: 'r',
    });
    late.resolve();
    await pause(0);
    expect(stored).toEqual(['6']);
  });

  it("doesn't abort the signal after returning, because a returned stream may still use it", async () => {
    const { signal } = await newGuard().withFence(request, async (admitted) => admitted, {
      resource: 'r',
    });
    expect(signal.aborted).toBe(false);
  });

  it("rethrows its callback's errors, and then lets newer holders in", async () => {
    const guard = newGuard({ drain: 60_000 });
    const broken = new Error('broken');
    await expect(
      guard.withFence(request, () => Promise.reject(broken), { resource: 'r' }),
    ).rejects.toBe(broken);
    const newer = new Request('http://a', { headers: { 'Holdfast-Token': '6' } });
    expect(await guard.withFence(newer, async ({ token }) => token, { resource: 'r' })).toBe(6);
  });
});
