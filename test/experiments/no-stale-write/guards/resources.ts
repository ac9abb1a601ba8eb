/** Starts a real resource for each guard, and reads back the applied writes in order. */

import { once } from 'node:events';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { createServer, type RequestListener, type Server } from 'node:http';
import {
  type AddressInfo,
  createConnection,
  createServer as createDevice,
  type Server as NetServer,
} from 'node:net';
import { createInterface } from 'node:readline';
import { setTimeout as pause } from 'node:timers/promises';
import { Redis } from 'ioredis';
import pg from 'pg';
import { startVarnish } from '#support/servers/cache.ts';
import { ObjectServer } from '#support/servers/object-server.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import {
  guardCache,
  varnishCache,
  varnishVcl,
} from '../../../../packages/holdfast/src/guard/cache/index.ts';
import { guardProxy } from '../../../../packages/holdfast/src/guard/http/index.ts';
import { guardStream } from '../../../../packages/holdfast/src/guard/stream/index.ts';
import {
  type Entry,
  type GuardName,
  INITIAL_STATE,
  lockOf,
  type ResourceAddress,
} from './resource-clients.ts';

export interface RunningResource {
  readonly address: ResourceAddress;
  /** Every write that took effect, in order. */
  history(): Promise<readonly Entry[]>;
  stop(): Promise<unknown>;
  /**
   * Only defined if the history may miss some writes. For a cache, we only see what a reader
   * happened to get, so this waits until a reader has seen the current state.
   */
  readonly sample?: () => Promise<void>;
}

type Starter = (guarded: boolean, directory: string) => Promise<RunningResource>;

export const RESOURCES: Readonly<Record<GuardName, Starter>> = {
  postgres: async (guarded) => {
    const server = await startPostgres();
    const pool = new pg.Pool({ connectionString: server.url, max: 2 });
    await createHoldfast(pool);
    await pool.query('create table state (n int, operation text, token text)');
    await pool.query('create table history (id bigserial, n int, operation text, token text)');
    await pool.query(`insert into state values (0, '', '0')`);
    return {
      address: { guard: 'postgres', guarded, at: server.url },
      history: async () =>
        (await pool.query('select n, operation, token from history order by id')).rows,
      stop: async () => {
        await pool.end();
        await server.stop();
      },
    };
  },

  redis: async (guarded) => {
    const server = await startRedis({ appendFsync: 'always' });
    return {
      address: { guard: 'redis', guarded, at: server.url },
      history: async () => {
        const client = new Redis(server.url);
        const list = await client.lrange('{s}:history', 0, -1);
        client.disconnect();
        return list.map((text) => JSON.parse(text));
      },
      stop: () => server.stop(),
    };
  },

  file: async (guarded, directory) => {
    await mkdir(directory, { recursive: true });
    await writeFile(`${directory}/state`, JSON.stringify(INITIAL_STATE));
    return {
      address: { guard: 'file', guarded, at: directory },
      history: async () =>
        (await readFile(`${directory}/history`, 'utf8'))
          .split('\n')
          .filter(Boolean)
          .map((line) => JSON.parse(line)),
      stop: async () => {},
    };
  },

  http: async (guarded, directory) => {
    const service = await startService();
    const marks = `${directory}/marks`;
    const guard = await guardProxy(service.url, { marks, resource: lockOf('http') });
    const proxy = await listen(guard.server);
    return {
      address: { guard: 'http', guarded, at: guarded ? proxy.url : service.url },
      history: async () => service.history,
      stop: async () => {
        await proxy.stop();
        await service.stop();
        await guard.close();
      },
    };
  },

  object: async (guarded) => {
    const server = await ObjectServer.start();
    return {
      address: { guard: 'object', guarded, at: server.url },
      history: async () => {
        const bodies = server.writes
          .filter(({ key, body }) => key === 'state' && body)
          .map(({ body }) => JSON.parse(String(body)));
        if (!guarded) return bodies;
        // Entries are small enough to be stored inline. The first read's pointer has no content yet.
        return bodies
          .filter(({ content }) => content)
          .map(({ content }) => JSON.parse(Buffer.from(content.base64, 'base64').toString()));
      },
      stop: () => server.close(),
    };
  },

  stream: async (guarded, directory) => {
    const device = await startDevice();
    const marks = `${directory}/marks`;
    const line = createConnection(device.port, '127.0.0.1');
    await once(line, 'connect');
    const guard = await guardStream(line, { marks, resource: lockOf('stream'), delimiter: 10 });
    guard.server.listen(0, '127.0.0.1');
    await once(guard.server, 'listening');
    const { port } = guard.server.address() as AddressInfo;
    return {
      address: { guard: 'stream', guarded, at: String(guarded ? port : device.port) },
      history: async () => device.history,
      stop: async () => {
        await guard.close();
        line.destroy();
        await device.stop();
      },
    };
  },

  cache: async (guarded, directory) => {
    const service = await startService(40);
    const marks = `${directory}/marks`;
    const floors = `${directory}/floors`;
    const guard = await guardProxy(service.url, { marks, resource: lockOf('cache') });
    const origin = await listen(guard.server);
    const caches: ReturnType<typeof varnishCache>[] = [];
    const agent = await guardCache(service.url, { marks: floors, lock: lockOf('cache'), caches });
    const backend = await listen(
      createServer((request, response) => void agent.serve(request, response)),
    );
    const control = await listen(
      createServer((request, response) => void agent.control(request, response)),
    );
    const port = guarded ? backend.port : service.port;
    const varnish = await startVarnish(varnishVcl({ host: '127.0.0.1', port }));
    caches.push(varnishCache(varnish.url));
    const seen: Entry[] = [];
    const watcher = watchCache(varnish.url, seen);
    return {
      sample: watcher.sample,
      address: {
        guard: 'cache',
        guarded,
        at: guarded ? origin.url : service.url,
        control: guarded ? control.url : varnish.url,
      },
      history: async () => seen,
      stop: async () => {
        await watcher.stop();
        await varnish.stop();
        for (const each of [control, backend, origin, service]) await each.stop();
        await guard.close();
        await agent.close();
      },
    };
  },
};

interface ListeningServer {
  readonly url: string;
  readonly port: number;
  stop(): Promise<unknown>;
}

async function listen(server: Server): Promise<ListeningServer> {
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const stop = (): Promise<unknown> =>
    new Promise((resolve) => {
      server.close(resolve);
      server.closeAllConnections();
    });
  return { url: `http://127.0.0.1:${port}`, port, stop };
}

/** Starts an HTTP service that doesn't check tokens, so the last write wins. */
async function startService(slowMs = 0): Promise<ListeningServer & { readonly history: Entry[] }> {
  const history: Entry[] = [];
  const listener: RequestListener = async (request, response) => {
    if (request.method === 'PUT') {
      let body = '';
      for await (const chunk of request) body += chunk;
      history.push(JSON.parse(body));
      response.end('stored');
      return;
    }
    const newest = history.at(-1) ?? INITIAL_STATE;
    const headers: Record<string, string> = { 'cache-control': 'max-age=3600' };
    if (newest.token !== '0') headers['holdfast-token'] = newest.token;
    // Delay the response, so that it may be out of date when it arrives.
    if (request.url === '/page') await pause(Math.random() * slowMs);
    response.writeHead(200, headers).end(JSON.stringify(newest));
  };
  return { ...(await listen(createServer(listener))), history };
}

/** A device with one register and two commands: `get` and `set ENTRY`. */
async function startDevice(): Promise<{
  readonly port: number;
  readonly history: Entry[];
  stop(): Promise<unknown>;
}> {
  const history: Entry[] = [];
  const device: NetServer = createDevice((socket) => {
    socket.on('error', () => {});
    createInterface({ input: socket }).on('line', (line) => {
      if (line === 'get') socket.write(`${JSON.stringify(history.at(-1) ?? INITIAL_STATE)}\n`);
      else if (line.startsWith('set ')) {
        const entry = JSON.parse(line.slice(4)) as Entry;
        history.push(entry);
        socket.write(`done ${entry.operation}\n`);
      }
    });
  });
  device.listen(0, '127.0.0.1');
  await once(device, 'listening');
  const { port } = device.address() as AddressInfo;
  return { port, history, stop: () => new Promise((resolve) => device.close(resolve)) };
}

/** Reads through the cache continuously and records each change. */
function watchCache(url: string, seen: Entry[]): Record<'sample' | 'stop', () => Promise<void>> {
  let running = true;
  let nextRead = Promise.withResolvers<void>();
  const loop = (async () => {
    while (running) {
      const read = nextRead;
      nextRead = Promise.withResolvers();
      const response = await fetch(`${url}/page`).catch(() => undefined);
      if (response?.ok) {
        const entry = (await response.json()) as Entry;
        if (entry.token !== '0' && entry.operation !== seen.at(-1)?.operation) seen.push(entry);
      } else await response?.arrayBuffer();
      read.resolve();
      await pause(5);
    }
  })();
  return {
    sample: () => Promise.race([nextRead.promise, loop]),
    async stop() {
      running = false;
      await loop.catch(() => {});
    },
  };
}
