/**
 * Applications that mount the console behind a login: read-only at `/admin/locks`, and with actions
 * at `/admin/control`.
 */

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type RequestListener } from 'node:http';
import { dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { getRequestListener } from '@hono/node-server';
import express from 'express';
import fastify from 'fastify';
import { Hono } from 'hono';
import { freePort } from '#support/servers/daemon.ts';
import { listenAt } from '../../../../packages/holdfast/src/cli/address.ts';
import { consoleHandler, toNodeHandler } from '../../../../packages/holdfast/src/http/index.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { pack } from '../../../../scripts/packed.mjs';
import { openClient } from './browser.ts';

export const LOGIN = 'user=ann';
/** Each path, and whether its console allows actions. */
const MOUNTS = { '/admin/locks': false, '/admin/control': true };
const PROJECT = resolve('.cache/console');
const STEP_MS_MAX = 300_000;

/** For each framework, a function that starts the application and returns its origin. */
export const FRAMEWORKS: Readonly<
  Record<string, (context: Context, url: string) => Promise<string>>
> = {
  async express(context, url) {
    const app = express().use(express.json(), express.urlencoded());
    app.use(({ headers }, response, next) =>
      headers.cookie === LOGIN ? next() : void response.sendStatus(401),
    );
    for (const [path, handler] of await makeHandlers(context, url))
      app.use(path, toNodeHandler(handler));
    return await listen(context, app);
  },
  async fastify(context, url) {
    const app = fastify({ forceCloseConnections: true });
    context.cleanup(() => app.close());
    app.addHook('onRequest', ({ headers }, reply, next) =>
      headers.cookie === LOGIN ? next() : void reply.code(401).send(),
    );
    for (const [path, handler] of await makeHandlers(context, url))
      app.all(path, (request, reply) =>
        toNodeHandler(handler)(
          Object.assign(request.raw, { body: request.body }),
          reply.hijack().raw,
        ),
      );
    return await app.listen({ host: '127.0.0.1', port: 0 });
  },
  next: startNext,
  // Hono has to run last, because its adapter replaces the global `Request` and `Response`.
  async hono(context, url) {
    const app = new Hono().use(async (c, next) =>
      c.req.header('cookie') === LOGIN ? await next() : c.text('', 401),
    );
    for (const [path, handler] of await makeHandlers(context, url))
      app.all(path, (c) => handler(c.req.raw));
    return await listen(context, getRequestListener(app.fetch));
  },
};

async function makeHandlers(context: Context, url: string) {
  const locks = await openClient(context, url);
  return Object.entries(MOUNTS).map(
    ([path, allowActions]) =>
      [path, consoleHandler(locks, { path, allowActions, authorize: () => true })] as const,
  );
}

async function listen({ cleanup }: Context, listener: RequestListener): Promise<string> {
  const server = createServer(listener);
  cleanup(() => server.close().closeAllConnections());
  return `http://${await listenAt(server)}`;
}

const nextRoute = (
  path: string,
  allowActions: boolean,
): string => `import { connect } from 'holdfast';
  import { consoleHandler } from 'holdfast/http';
  let locks;
  async function handle(request) {
    if (request.headers.get('cookie') !== '${LOGIN}') return new Response('', { status: 401 });
    locks ??= await connect(process.env.HOLDFAST_URL);
    return consoleHandler(locks, { path: '${path}', allowActions: ${allowActions}, authorize: () => true })(request);
  }
  export { handle as GET, handle as POST };`;

async function buildNext(): Promise<void> {
  const holdfast = `file:${await pack()}`;
  const files = {
    'package.json': JSON.stringify({
      type: 'module',
      dependencies: { next: '16', react: '19', 'react-dom': '19', holdfast },
    }),
    'next.config.mjs': `export default { output: 'standalone', turbopack: { root: import.meta.dirname } };`,
    ...Object.fromEntries(
      Object.entries(MOUNTS).map((mount) => [`app${mount[0]}/route.js`, nextRoute(...mount)]),
    ),
  };
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(PROJECT, name)), { recursive: true });
    writeFileSync(join(PROJECT, name), text);
  }
  for (const name of ['node_modules/holdfast', '.next'])
    rmSync(join(PROJECT, name), { recursive: true, force: true });
  await npm(PROJECT, 'install', '--ignore-scripts', '--no-audit', '--prefer-offline');
  await npm(PROJECT, 'exec', 'next', 'build');
}

async function startNext({ scratch, cleanup }: Context, url: string): Promise<string> {
  await buildNext();
  // Run the standalone build from a separate folder, as a container would, so that the server only
  // has the files that the build included.
  const folder = join(scratch, 'next');
  cpSync(join(PROJECT, '.next/standalone'), folder, { recursive: true, verbatimSymlinks: true });
  rmSync(join(PROJECT, 'node_modules/holdfast'), { recursive: true });
  const port = await freePort();
  const server = spawn(process.execPath, [join(folder, 'server.js')], {
    env: { ...process.env, HOLDFAST_URL: url, HOSTNAME: '127.0.0.1', PORT: `${port}` },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  cleanup(() => server.kill('SIGKILL'));
  await once(server.stdout, 'data', { signal: AbortSignal.timeout(STEP_MS_MAX) });
  return `http://127.0.0.1:${port}`;
}

async function npm(cwd: string, ...args: string[]): Promise<string> {
  const env = { ...process.env, NEXT_TELEMETRY_DISABLED: '1' };
  return (await promisify(execFile)('npm', args, { cwd, env, timeout: STEP_MS_MAX })).stdout.trim();
}
