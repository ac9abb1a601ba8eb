/** Tests the HTTP guard with witnesses, against an adversary that sees every request. */
import { execFile } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { createServer, type RequestListener } from 'node:http';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Worker } from 'node:worker_threads';
import { getRequestListener } from '@hono/node-server';
import express from 'express';
import fastify from 'fastify';
import { Hono } from 'hono';
import { afterEach, expect, test, vi } from 'vitest';
import { listening } from '#support/listening.ts';
import { freshDirectory } from '#support/servers/daemon.ts';
import { eventually, turn } from '#support/waiting.ts';
import { startLocalGroup } from '#support/witnesses.ts';
import { ManualClock } from '../../base/clock.ts';
import { connect } from '../../client/client.ts';
import {
  guardedService,
  guardHttp,
  type HttpGuard,
  type HttpGuardOptions,
  problemOf,
  type RequestHandle,
} from './index.ts';
import { signRequest } from './signatures.ts';

const ORIGIN = 'https://shop.example';
const INVALID = 'invalid-proof rejected';
const REPEATED = 'invalid-proof unknown';
const EXPIRED = 'lock-lost rejected';

const closing: (() => unknown)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

const echo = async ({ body }: RequestHandle) => `${body}`;

/** Returns the body that the callback received, or the rejection. */
function send(guard: HttpGuard, request: Request, resource = 'a'): Promise<string> {
  return guard
    .withFence(request.clone(), echo, { resource })
    .catch((error) => `${error.code} ${error.outcome}`);
}

function alter(
  request: Request,
  {
    url = request.url,
    headers,
    ...init
  }: Omit<RequestInit, 'headers'> & { url?: string; headers?: Record<string, string> },
): Request {
  return new Request(url, {
    method: 'PUT',
    body: 'paid',
    ...init,
    headers: { ...Object.fromEntries(request.headers), ...headers },
  });
}

async function start({ isThreshold = false } = {}) {
  const [clock, guardClock] = [new ManualClock(), new ManualClock()];
  const marks = freshDirectory('signatures');
  const group = await startLocalGroup({ clock, isThreshold });
  const locks = await connect('memory:', { clock, ttl: '30s', log() {} });
  closing.push(
    () => rmSync(marks, { recursive: true, force: true }),
    () => group[Symbol.asyncDispose](),
    () => locks.close(),
  );
  const open = async (options: HttpGuardOptions = {}) => {
    const guard = await guardHttp(marks, {
      witnesses: group.open(),
      origin: ORIGIN,
      clock: guardClock,
      ...options,
    });
    closing.push(() => guard.close());
    return guard;
  };
  const acquire = (holder: 'alice' | 'bob', lock = 'a') => {
    clock.advance(1);
    return locks.acquire(lock, { witnesses: group.open(holder) });
  };
  const grant = await acquire('alice');
  const sign = (certification = grant.certification!) =>
    signRequest(
      new Request(`${ORIGIN}/a?n=1`, {
        method: 'PUT',
        body: 'paid',
        headers: { 'x-amount': '1', accept: 'a/b' },
      }),
      certification,
    );
  return {
    clock,
    guardClock,
    marks,
    group,
    locks,
    open,
    acquire,
    grant,
    sign,
    guard: await open(),
  };
}

test.each([false, true])(
  'a signed request is accepted only once, even after a restart (threshold form: %s)',
  async (isThreshold) => {
    const { guard, open, sign } = await start({ isThreshold });
    const [first, second] = [await sign(), await sign()];
    expect([await send(guard, second), await send(guard, second)]).toEqual(['paid', REPEATED]);
    await guard.close();
    const restarted = await open();
    expect([await send(restarted, second), await send(restarted, first)]).toEqual([
      REPEATED,
      'paid',
    ]);
  },
  30_000,
);

test("an altered or expired request doesn't trigger the slow check of its threshold certificate", async () => {
  const { guard, guardClock, open, sign } = await start({ isThreshold: true });
  const request = await sign();
  using checks = vi.spyOn(Worker.prototype, 'postMessage');
  expect(await send(guard, alter(request, { method: 'DELETE' }))).toBe(INVALID);
  expect(checks).not.toHaveBeenCalled();
  expect(await send(guard, request)).toBe('paid');
  expect(checks).toHaveBeenCalledTimes(1);
  await guard.close();
  guardClock.advance(120_000);
  expect(await send(await open(), request)).toBe(EXPIRED);
  expect(checks).toHaveBeenCalledTimes(1);
}, 30_000);

test("rejects a request that isn't signed with the key in its certificate", async () => {
  const { guard, grant, sign, acquire } = await start();
  const { certificate } = grant.certification!;
  for (const text of ['', `${grant}`, `${grant.token}`, certificate]) {
    expect(await send(guard, new Request(ORIGIN, { headers: { 'holdfast-token': text } }))).toBe(
      INVALID,
    );
  }
  const other = (await acquire('bob', 'b')).certification!;
  expect(
    await send(guard, await sign({ ...other, certificate, sign: (bytes) => other.sign(bytes) })),
  ).toBe(INVALID);
  expect(await send(guard, await sign(other))).toBe('wrong-lock rejected');
  expect(await send(guard, await sign(other), 'b')).toBe('paid');
});

test("an altered or redirected request is rejected, and doesn't use up its sequence number", async () => {
  const { guard, open, sign } = await start();
  const request = await sign();
  const input = request.headers.get('signature-input')!;
  const renumbered = input.replace('nonce="1"', 'nonce="2"');
  const changes = [
    { method: 'DELETE' },
    { body: 'unpaid' },
    { body: null },
    { url: `${ORIGIN}/b?n=1` },
    { url: `${ORIGIN}/a?n=2` },
    ...[
      'x-amount',
      'accept',
      'content-type',
      'content-digest',
      'content-encoding',
      'x-added',
      'signature',
      'holdfast-token',
    ].map((name) => ({ headers: { [name]: '2' } })),
    ...[renumbered, `${input}, b${renumbered}`, 'sig=(', 'sig=1'].map((text) => ({
      headers: { 'signature-input': text },
    })),
  ];
  for (const change of changes)
    expect(await send(guard, alter(request, change)), JSON.stringify(change)).toBe(INVALID);
  expect(await send(await open({ origin: 'https://other.example' }), request)).toBe(INVALID);
  expect(
    await send(
      await open({ unsignedHeaders: ['X-Added'] }),
      alter(request, { headers: { 'x-added': '2' } }),
    ),
  ).toBe('paid');
});

test('rejects a replayed request, even after a renewal or at another resource', async () => {
  const { open, sign, clock, grant, acquire } = await start();
  const guard = await open({ lock: 'a' });
  const [request, withheld] = [await sign(), await sign()];
  expect(await send(guard, request)).toBe('paid');
  clock.advance(11_000);
  await eventually(
    () => grant.certification!.certificate !== request.headers.get('holdfast-token'),
    'the renewal',
  );
  expect(await send(guard, await sign())).toBe('paid');
  expect([await send(guard, request), await send(guard, request, 'b')]).toEqual([
    REPEATED,
    REPEATED,
  ]);
  await grant.release();
  expect(await send(guard, await sign((await acquire('bob')).certification))).toBe('paid');
  for (const late of [request, withheld])
    expect(await send(guard, late)).toBe('stale-token rejected');
});

test('rejects a replayed request after its high-water mark was pruned', async () => {
  const { open, sign, guardClock, acquire } = await start();
  const guard = await open({ markRetention: '1s' });
  const request = await sign();
  expect(await send(guard, request)).toBe('paid');
  guardClock.advance(5_000);
  expect(await send(guard, await sign((await acquire('bob', 'b')).certification), 'b')).toBe(
    'paid',
  );
  expect(await send(guard, request)).toBe('token-too-old rejected');
});

test('concurrent requests are accepted in any order, but only once each across two processes', async () => {
  const { sign, marks, group } = await start();
  const requests = await Promise.all(Array.from({ length: 30 }, () => sign()));
  const all = requests.map(({ headers }) => Object.fromEntries(headers)).reverse();
  writeFileSync(join(marks, 'policy'), group.policy);
  const script = `
    import { ManualClock } from './packages/holdfast/src/base/clock.ts';
    import { guardHttp } from './packages/holdfast/src/guard/http/guard.ts';
    import { openWitnesses } from './packages/byzantine/src/group.ts';
    const [marks, all] = JSON.parse(process.argv[1]);
    const witnesses = await openWitnesses(marks + '/policy');
    const guard = await guardHttp(marks, { witnesses, origin: '${ORIGIN}', clock: new ManualClock() });
    const send = (headers, i) =>
      guard.withFence({ method: 'PUT', url: '/a?n=1', body: 'paid', headers }, async () => console.log(i), { resource: 'a' });
    await Promise.allSettled([...all.map(send), ...all.map(send)]);
    await guard.close();`;
  const run = () =>
    promisify(execFile)(
      process.execPath,
      [
        '--import',
        './scripts/typescript.mjs',
        '--input-type=module',
        '-e',
        script,
        JSON.stringify([marks, all]),
      ],
      { timeout: 50_000, env: { ...process.env, FORCE_COLOR: '0' } },
    );
  const passed = (await Promise.all([run(), run()])).flatMap(
    ({ stdout }) => stdout.match(/\d+/g) ?? [],
  );
  expect(passed.sort()).toEqual(Object.keys(all).sort());
}, 60_000);

test("checks the certificate's expiry both before and during an upload", async () => {
  const { guard, sign, guardClock } = await start();
  const request = await sign();
  const stalled = send(guard, alter(request, { body: new ReadableStream(), duplex: 'half' }));
  await turn();
  guardClock.advance(31_000);
  expect([await stalled, await send(guard, request)]).toEqual([EXPIRED, EXPIRED]);
});

test("a signed request doesn't expire while it's waiting for an earlier holder", async () => {
  const { open, sign, guardClock, grant, acquire } = await start();
  const guard = await open({ drain: '1m' });
  const [begun, finish] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  closing.push(finish.resolve);
  const earlier = guard.withFence(
    await sign(),
    () => {
      begun.resolve();
      return finish.promise;
    },
    { resource: 'a' },
  );
  await begun.promise;
  await grant.release();
  const request = await sign((await acquire('bob')).certification);
  const copies = [send(guard, request), send(guard, request)];
  expect(await Promise.race(copies)).toBe(REPEATED);
  guardClock.advance(31_000);
  finish.resolve();
  await earlier;
  expect((await Promise.all(copies)).sort()).toEqual([REPEATED, 'paid']);
});

test('a revoked holder is rejected, and the rejection is reported', async () => {
  const { open, sign, group } = await start();
  const reported: string[] = [];
  const witnesses = group.open(undefined, group.policy.replace(/holder alice.*/, ''));
  const guard = await open({ witnesses, onReject: ({ error }) => reported.push(error.code) });
  expect(await send(guard, await sign())).toBe('permission-denied rejected');
  expect(reported).toEqual(['permission-denied']);
});

test('a guard without witnesses rejects every request once a guard with witnesses has used its mark store', async () => {
  const { guard, open, sign, grant } = await start();
  const plain = await open({ witnesses: undefined, origin: undefined });
  const show = (text: unknown) =>
    plain.withFence(
      { method: 'PUT', headers: { 'holdfast-token': `${text}` } },
      async () => 'done',
      {
        resource: 'a',
      },
    );
  expect([await show(grant), await show(grant)]).toEqual(['done', 'done']);
  expect(await send(guard, await sign())).toBe('paid');
  for (const text of [grant, grant.token + 1])
    await expect(show(text)).rejects.toThrow('certified by witnesses-all');
});

test('unsafe options are rejected', async () => {
  const { open, group, grant } = await start();
  const witnesses = group.open('alice');
  await expect(open({ origin: undefined })).rejects.toThrow('origin');
  await expect(open({ witnesses: undefined })).rejects.toThrow('require the `witnesses` option');
  await expect(open({ kind: 'semaphore' })).rejects.toThrow('plain locks');
  await expect(guardedService('http://127.0.0.1.example', { witnesses })).rejects.toThrow(
    'Use HTTPS',
  );
  const service = await guardedService(ORIGIN, { witnesses });
  await expect(service.withFence(`${grant}`, () => {})).rejects.toThrow(
    'instead of its string form',
  );
});

type Framework = (guard: HttpGuard) => Promise<RequestListener>;
const resource = 'b';
const inExpress =
  (...parsers: express.RequestHandler[]): Framework =>
  async (guard) =>
    express().use('/shop', ...parsers, async (request, response) => {
      response.send(await guard.withFence(request, echo, { resource, response }));
    });
const FRAMEWORKS: Record<string, Framework> = {
  'node:http': async (guard) => async (request, response) => {
    try {
      response.end(await guard.withFence(request, echo, { resource, response }));
    } catch (error) {
      const { status, headers, body } = problemOf(error);
      response.writeHead(status, headers).end(body);
    }
  },
  Express: inExpress(),
  'Express with a raw parser': inExpress(express.raw({ type: '*/*', limit: '1mb' })),
  Fastify: async (guard) => {
    const app = fastify();
    app.addContentTypeParser('application/json', { parseAs: 'buffer' }, (_, body, done) =>
      done(null, body),
    );
    await app
      .all('/*', (request, response) => guard.withFence(request, echo, { resource, response }))
      .ready();
    return app.routing;
  },
  Hono: async (guard) => {
    const app = new Hono().all('*', async (c) =>
      c.text(await guard.withFence(c.req.raw, echo, { resource, response: c })),
    );
    return getRequestListener(app.fetch);
  },
};
const JSON_PUT = {
  method: 'PUT',
  body: '{ "a": "ü" }',
  headers: { 'content-type': 'application/json' },
};

async function serve(framework: Framework) {
  const { open, locks, group } = await start();
  const server = createServer();
  const origin = await listening(server, closing);
  server.on('request', await framework(await open({ origin, bodyBytesMax: 100 })));
  const forward = (request: Request, init: RequestInit) =>
    fetch(request.url.endsWith('altered') ? alter(request, { body: '{}' }) : request, init);
  return await guardedService(origin, { locks, witnesses: group.open('bob'), fetch: forward });
}

test.each(Object.entries(FRAMEWORKS))(
  '%s: the callback only gets a body that is signed and within the limit',
  async (_, framework) => {
    await (await serve(framework)).withLock(resource, async (fetch) => {
      await expect(fetch('/shop/altered', JSON_PUT)).rejects.toMatchObject({
        code: 'invalid-proof',
        outcome: 'unknown',
      });
      await expect(
        fetch('/shop/b', { ...JSON_PUT, body: '1'.repeat(300_000) }),
      ).rejects.toMatchObject({ code: 'request-too-large' });
      const inits = [{}, { method: 'DELETE' }, { method: 'POST', body: 'text' }, JSON_PUT];
      const texts = await Promise.all(
        inits.map(async (init) => (await fetch('/shop/ü b?c=d e#f', init)).text()),
      );
      expect(texts).toEqual(['', '', 'text', JSON_PUT.body]);
    });
  },
);

test('rejects a body that a parser has already consumed, and explains the fix', async () => {
  const service = await serve(inExpress(express.json()));
  await expect(service.withLock(resource, (fetch) => fetch('/shop/b', JSON_PUT))).rejects.toThrow(
    'Turn off body parsing',
  );
});
