/**
 * Stand-ins for the guards, used by the controls. They behave like a careful program that locks but
 * doesn't fence: they use the same locks, transactions, and records, but never compare tokens.
 */
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { createServer, type IncomingMessage, request, type ServerResponse } from 'node:http';
import { createServer as createSocketServer } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Duplex } from 'node:stream';
import { type AcquireOptions, connect, type Grant, type LockClient } from 'holdfast';
import type { CacheGuardOptions } from 'holdfast/guard/cache';
import type { Context } from 'hono';
import type { Redis } from 'ioredis';
import type { Pool } from 'pg';

export { varnishCache } from 'holdfast/guard/cache';

type Callback = (handle: unknown, grant?: Grant) => Promise<unknown>;
type Transact = (callback: Callback) => Promise<unknown>;
type Options = { readonly locks: LockClient };

function lockOnly({ locks }: Options, open: Transact): object {
  const nothing = async (): Promise<void> => {};
  return {
    withFence: (_grant: Grant, callback: Callback) => open(callback),
    async withLock(name: string, callback: Callback, options?: AcquireOptions) {
      await using grant = await locks.acquire(name, options);
      return await open((handle) => callback(handle, grant));
    },
    fence: nothing,
    close: nothing,
    [Symbol.asyncDispose]: nothing,
  };
}

export async function guardFiles(folder: string, options: Options): Promise<object> {
  await mkdir(folder, { recursive: true });
  const read = (name: string) => readFile(join(folder, name)).catch(() => undefined);
  const write = (name: string, data: string) => writeFile(join(folder, name), data);
  return lockOnly(options, (callback) => callback({ read, write }));
}

export async function createHoldfast(pool: Pool): Promise<object> {
  const locks = await connect(pool.options.connectionString);
  return lockOnly({ locks }, async (callback) => {
    const tx = await pool.connect();
    try {
      await tx.query('begin');
      const result = await callback(tx);
      await tx.query('commit');
      return result;
    } finally {
      tx.release(true);
    }
  });
}

export function guardRedis(client: Redis, options: Options): object {
  const run = async (commands: string[][]) =>
    (await client.multi(commands).exec())!.map(([, reply]) => reply);
  return lockOnly(options, (callback) => callback({ run }));
}

/** Stores an object in the same JSON format as the guard, but with an unconditional `PUT`. */
export function guardObjects({ url }: { url: string }, options: Options): object {
  async function read(name: string): Promise<Buffer | undefined> {
    const response = await fetch(`${url}/${name}`);
    if (!response.ok) return undefined;
    return Buffer.from(JSON.parse(await response.text()).content.base64, 'base64');
  }
  function write(name: string, data: string): Promise<Response> {
    const body = JSON.stringify({ content: { base64: Buffer.from(data).toString('base64') } });
    return fetch(`${url}/${name}`, { method: 'PUT', body });
  }
  return lockOnly(options, (callback) => callback({ read, write }));
}

/**
 * The stand-in services acknowledge every token, so that the control can use unmodified clients.
 */
const tokenOf = (grant: unknown): string => String(JSON.parse(String(grant)).token);

export function guardHttp(): object {
  return {
    withFence({ headers }: Request, callback: Callback, { response }: { response: Context }) {
      response.header('holdfast-fenced', tokenOf(headers.get('holdfast-token')));
      return callback({});
    },
  };
}

export function guardProxy(upstream: string): object {
  const server = createServer((incoming, response) => {
    response.setHeader('holdfast-fenced', tokenOf(incoming.headers['holdfast-token']));
    forward(upstream, incoming, response);
  });
  return { server };
}

export function guardCache(origin: string, { caches }: CacheGuardOptions): object {
  return {
    serve: forward.bind(undefined, origin),
    async control({ url }: IncomingMessage, response: ServerResponse) {
      for (const cache of caches) await cache.purge(url!);
      response.writeHead(204, { 'holdfast-purged': '1' }).end();
    },
    async [Symbol.asyncDispose]() {},
  };
}

function forward(to: string, incoming: IncomingMessage, response: ServerResponse): void {
  const outgoing = request(to + incoming.url, { method: incoming.method, agent: false }, (reply) =>
    reply.pipe(response.writeHead(reply.statusCode!, reply.headers)),
  );
  incoming.pipe(outgoing);
}

/**
 * Forwards every connection's commands. The real guard disconnects a holder when it sees a higher
 * token, so without tokens, an earlier holder stays connected.
 */
export function guardStream(device: Duplex, { preamble }: { preamble?: Buffer }): object {
  const server = createSocketServer({ allowHalfOpen: true }, (socket) => {
    if (preamble) device.write(preamble);
    createInterface({ input: socket })
      .on('line', (line) =>
        line.startsWith('holdfast ') ? socket.write('ok\n') : device.write(`${line}\n`),
      )
      .on('error', () => {})
      .on('close', () => socket.on('error', () => {}).end('done\n'));
  });
  return { server };
}
