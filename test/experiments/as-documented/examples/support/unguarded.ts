/**
 * Stand-ins for the guards, used by the controls. They behave like a careful program that locks but
 * doesn't fence: they use the same locks, transactions, and records, but never compare tokens.
 */
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { createServer, type IncomingMessage, request, type ServerResponse } from 'node:http';
import { createServer as createSocketServer } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Duplex } from 'node:stream';
import {
  type AcquireOptions,
  connect,
  type Grant,
  type LockClient,
  type LockClientOptions,
} from 'holdfast';
import type { CacheGuardOptions } from 'holdfast/guard/cache';
import { type ConsoleOptions, consoleHandler } from 'holdfast/http';
import type { Context } from 'hono';
import type { Redis } from 'ioredis';
import type { Pool } from 'pg';

export { varnishCache } from 'holdfast/guard/cache';

type Callback = (handle: unknown, grant?: Grant | { scheduledAt: Date }) => Promise<unknown>;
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

/** On SQLite, the first argument is a function that opens the database. */
export function createHoldfast(
  client: Pool | (() => unknown),
  options?: Options & LockClientOptions,
): object {
  return typeof client === 'function' ? onSqlite(options) : onPostgres(client, options);
}

async function onSqlite({ ttl }: LockClientOptions = {}): Promise<object> {
  const locks = await connect('./locks', { ttl });
  async function effect(id: string, call: EffectCallback): Promise<void> {
    if (existsSync(id)) return;
    await call({ idempotencyKey: id });
    await writeFile(id, '');
  }
  return {
    effect,
    election: locks.election.bind(locks),
    [Symbol.asyncDispose]: () => locks.close(),
  };
}

async function onPostgres(
  client: Pool | { transaction: Transact },
  { lock: _unchecked, ...options }: (Options | LockClientOptions) & { readonly lock?: string } = {},
): Promise<object> {
  const locks =
    'locks' in options ? options.locks : await connect(process.env.DATABASE_URL, options);
  const transact: Transact = async (callback) => {
    if ('transaction' in client) return await client.transaction(callback);
    const tx = await client.connect();
    try {
      await tx.query('begin');
      const result = await callback(tx);
      await tx.query('commit');
      return result;
    } finally {
      tx.release(true);
    }
  };
  return {
    ...lockOnly({ locks }, transact),
    schedule(name: string, when: string, callback: Callback) {
      const run = (scheduledAt: Date) => transact((tx) => callback(tx, { scheduledAt }));
      locks.schedule(name, when, ({ scheduledAt }) => run(scheduledAt));
      return { triggerAndWait: () => locks.withLock(name, () => run(new Date())) };
    },
    async effect(id: string, call: EffectCallback, { store }: Effect) {
      await using _ = await locks.acquire(id);
      const response = await call({ idempotencyKey: randomUUID() });
      await transact((tx) => store(tx, response));
    },
    console: (mount: ConsoleOptions) => consoleHandler(locks, mount),
    close: locks.close.bind(locks),
  };
}

type EffectCallback = (attempt: { idempotencyKey: string }) => Promise<unknown>;

interface Effect {
  store(tx: unknown, response: unknown): Promise<unknown>;
}

export function guardRedis(client: Redis, options: Options): object {
  const run = async (commands: string[][]) =>
    (await client.multi(commands).exec())!.map(([, reply]) => reply);
  return lockOnly(options, (callback) => callback({ run }));
}

export function guardObjects({ url }: { url: string }, options: Options): object {
  const read = (name: string) =>
    fetch(`${url}/${name}`).then((reply) => (reply.ok ? reply.text() : undefined));
  const write = (name: string, body: string) => fetch(`${url}/${name}`, { method: 'PUT', body });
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
