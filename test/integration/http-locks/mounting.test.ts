/** Tests which requests reach the lock API and the console when an application mounts them. */
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type RequestListener, request } from 'node:http';
import { getRequestListener } from '@hono/node-server';
import express from 'express';
import fastify from 'fastify';
import { Hono } from 'hono';
import { expect, onTestFinished, test } from 'vitest';
import { listenAt } from '../../../packages/holdfast/src/cli/address.ts';
import {
  consoleHandler,
  type Handler,
  lockApiHandler,
  toNodeHandler,
} from '../../../packages/holdfast/src/http/index.ts';
import { connect } from '../../../packages/holdfast/src/index.ts';
import { CONSOLE_HEADER } from '../../../packages/holdfast/src/operator/console/protocol.ts';

const ACQUIRE = '/holdfast/v1/locks/acquire';
const OPEN = { path: '/holdfast', authorize: () => true };
const secret = randomUUID();

async function openClient() {
  const locks = await connect('memory:', { log: () => {} });
  onTestFinished(() => locks.close());
  return locks;
}

/**
 * Returns a function that sends a request. Unlike `fetch`, it sends any path and host unchanged.
 */
async function listen(listener: RequestListener) {
  const server = createServer(listener);
  onTestFinished(() => server.close().closeAllConnections());
  const port = (await listenAt(server)).split(':')[1];
  return async (path: string, more: Record<string, string> = {}) => {
    const method = path.includes('acquire') ? 'POST' : 'GET';
    const headers = {
      'content-type': 'application/json',
      'idempotency-key': randomUUID(),
      [CONSOLE_HEADER]: '1',
      ...more,
    };
    const sent = request({ host: '127.0.0.1', port, path, method, headers, agent: false });
    sent.end(method === 'POST' ? JSON.stringify({ name: randomUUID() }) : undefined);
    const [response] = await once(sent, 'response');
    return response.resume().statusCode as number;
  };
}

/** Each of these apps only requires a login on the `acquire` path. */
const FRAMEWORKS: Record<string, (handler: Handler) => Promise<RequestListener>> = {
  Express: async (handler) =>
    express()
      .post(ACQUIRE, ({ headers }, response, next) =>
        headers.cookie ? next() : void response.sendStatus(401),
      )
      .use('/holdfast', toNodeHandler(handler)),
  async Fastify(handler) {
    const app = fastify().addHook('onRequest', ({ url, headers }, reply, next) =>
      url !== ACQUIRE || headers.cookie ? next() : void reply.code(401).send(),
    );
    await app
      .all('/holdfast/*', (request, reply) =>
        toNodeHandler(handler)(
          Object.assign(request.raw, { body: request.body }),
          reply.hijack().raw,
        ),
      )
      .ready();
    return app.routing;
  },
  async Hono(handler) {
    const app = new Hono()
      .use(ACQUIRE, async (c, next) => (c.req.header('cookie') ? await next() : c.text('', 401)))
      .all('/holdfast/*', (c) => handler(c.req.raw));
    return getRequestListener(app.fetch, { overrideGlobalObjects: false });
  },
};

test.each(Object.entries(FRAMEWORKS))(
  "in %s, the login can't be bypassed by spelling a path differently",
  async (_, mount) => {
    const send = await listen(await mount(lockApiHandler(await openClient(), OPEN)));
    const admitted: string[] = [];
    for (const path of [
      ACQUIRE,
      '/holdfast/x/v1/locks/acquire',
      '/holdfast//v1/locks/acquire',
      '/holdfast/v1/locks/renew/../acquire',
      '/holdfast/v1/locks/renew/%2e%2e/acquire',
      '/holdfast/v1/locks/./acquire',
      '/holdfast/v1/locks\\acquire',
      `${ACQUIRE}#`,
    ])
      if ((await send(path)) < 400) admitted.push(path);
    expect(admitted).toEqual([]);
    expect(await send(ACQUIRE, { cookie: 'ann' })).toBe(200);
  },
);

test('the console only responds at its own path', async () => {
  const handler = consoleHandler(await openClient(), OPEN);
  const send = await listen(express().use('/holdfast', toNodeHandler(handler)));
  expect(await send('/holdfast/x?api=overview')).toBe(404);
  expect(await send('/holdfast/x/..?api=overview')).toBe(400);
  expect(await send('/holdfast?api=overview')).toBe(200);
});

test("a trailing slash doesn't bypass a login that protects the console's exact path", async () => {
  const handler = consoleHandler(await openClient(), OPEN);
  const app = new Hono()
    .use('/holdfast', async (c, next) => (c.req.header('cookie') ? await next() : c.text('', 401)))
    .all('/holdfast/*', (c) => handler(c.req.raw));
  const server = createServer(getRequestListener(app.fetch, { overrideGlobalObjects: false }));
  onTestFinished(() => server.close().closeAllConnections());
  const url = `http://${await listenAt(server)}/holdfast/?api=overview`;
  const headers = { [CONSOLE_HEADER]: '1' };
  expect((await fetch(url, { headers })).status).toBe(401);
  const response = await fetch(url, { headers: { ...headers, cookie: 'ann' } });
  expect(await response.json()).toHaveProperty('ageMs');
});

for (const [name, mount, target] of [
  ['the lock API', lockApiHandler, ACQUIRE],
  ['the console', consoleHandler, '/holdfast?api=overview'],
] as const) {
  test(`${name} requires a path and an explicit access setting`, async () => {
    const locks = await openClient();
    for (const [options, remedy] of [
      [undefined, 'Pass `secret` or `authorize`'],
      [{ path: '/holdfast' }, 'Pass `secret` or `authorize`'],
      [{ path: '/holdfast', authorize: undefined }, 'Pass `secret` or `authorize`'],
      [{ ...OPEN, secret: undefined }, 'at least 16'],
      [{ secret }, 'such as "/admin/locks"'],
      [{ secret, path: 'holdfast' }, 'such as "/admin/locks"'],
    ] as const)
      expect(() => mount(locks, options as never)).toThrow(
        expect.objectContaining({
          code: 'invalid-argument',
          message: expect.stringContaining(remedy),
        }),
      );
  });

  test(`${name} with a secret rejects a DNS rebinding request, which has no credentials`, async () => {
    const handler = mount(await openClient(), { path: '/holdfast', secret });
    const send = await listen(toNodeHandler(handler));
    expect(await send(target, { host: 'evil.example' })).toBe(401);
    expect(await send(target, { authorization: `Basic ${btoa(`${secret}:x`)}` })).toBe(401);
    expect(await send(target, { authorization: `Basic ${btoa(`ann:${secret}`)}` })).toBe(200);
    expect(await send(target, { authorization: `Bearer ${secret}` })).toBe(200);
  });

  test(`${name} only accepts a request if \`authorize\` returns true`, async () => {
    const locks = await openClient();
    for (const [authorize, status] of [
      [async () => false, 403],
      [() => 'no' as never, 403],
      [() => Promise.reject(new Error('no database')), 500],
      [async () => true, 200],
    ] as const) {
      const send = await listen(toNodeHandler(mount(locks, { ...OPEN, authorize })));
      expect(await send(target)).toBe(status);
    }
  });
}
