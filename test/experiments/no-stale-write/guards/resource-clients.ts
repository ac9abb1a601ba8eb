/**
 * Resource clients for `prove paused-holder`. Each worker reads some state, waits, and writes it
 * back through the guard (or without it, in the control). To make the result verifiable, the state
 * includes a write count, and every resource records the order of its writes.
 */
import { appendFile, readFile, writeFile } from 'node:fs/promises';
import { createConnection, type Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { Redis } from 'ioredis';
import pg from 'pg';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import { guardFiles } from '../../../../packages/holdfast/src/guard/file/index.ts';
import { rejectionOf } from '../../../../packages/holdfast/src/guard/http/problems.ts';
import { guardObjects } from '../../../../packages/holdfast/src/guard/object/index.ts';
import { guardRedis } from '../../../../packages/holdfast/src/guard/redis/index.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';

export const GUARDS = ['postgres', 'redis', 'file', 'http', 'object', 'stream', 'cache'] as const;
export type GuardName = (typeof GUARDS)[number];

/** One write: the write count that the writer computed, a unique name, and the fencing token. */
export interface Entry {
  readonly n: number;
  readonly operation: string;
  readonly token: string;
}

export interface ResourceAddress {
  readonly guard: GuardName;
  readonly guarded: boolean;
  /** The location of the resource: a URL, a directory, or a port. */
  readonly at: string;
  /** The URL for purges. */
  readonly control?: string;
}

export interface ResourceClient {
  read(): Promise<Entry>;
  /** Throws `stale-token` if the guard rejects the write. */
  write(entry: Entry): Promise<void>;
  close(): Promise<unknown>;
}

export const INITIAL_STATE: Entry = { n: 0, operation: '', token: '0' };

export function openResourceClient(address: ResourceAddress): Promise<ResourceClient> {
  return OPENERS[address.guard](address);
}

const OPENERS: Readonly<Record<GuardName, (address: ResourceAddress) => Promise<ResourceClient>>> =
  {
    postgres: async ({ at, guarded }) => {
      const pool = new pg.Pool({ connectionString: at, max: 2 });
      const guard = await createHoldfast(pool, { lock: lockOf('postgres') });
      const select = 'select n, operation, token from state';
      return {
        read: async () => {
          if (!guarded) return (await pool.query(select)).rows[0];
          const { rows } = await guard.withFence(current.grant, (tx) => tx.query(select));
          return rows[0];
        },
        write: async ({ n, operation, token }) => {
          const row = [n, operation, token];
          const change = async (tx: pg.PoolClient | pg.Pool): Promise<void> => {
            await tx.query('update state set n = $1, operation = $2, token = $3', row);
            await tx.query('insert into history (n, operation, token) values ($1, $2, $3)', row);
          };
          if (guarded) await guard.withFence(current.grant, change);
          else await change(pool);
        },
        close: () => pool.end(),
      };
    },

    redis: async ({ at, guarded }) => {
      const client = new Redis(at);
      const guard = await guardRedis(client, { lock: lockOf('redis') });
      return {
        read: async () => {
          const text = guarded
            ? (
                await guard.withFence(current.grant, (redis) => redis.run([['GET', '{s}:state']]))
              )[0]
            : await client.get('{s}:state');
          return text ? JSON.parse(String(text)) : INITIAL_STATE;
        },
        write: async (entry) => {
          const text = JSON.stringify(entry);
          const commands = [
            ['SET', '{s}:state', text],
            ['RPUSH', '{s}:history', text],
          ];
          if (guarded) await guard.withFence(current.grant, (redis) => redis.run(commands));
          else await client.multi().set('{s}:state', text).rpush('{s}:history', text).exec();
        },
        close: async () => client.disconnect(),
      };
    },

    file: async ({ at, guarded }) => {
      const directory = await guardFiles(at, { lock: lockOf('file') });
      return {
        read: async () => {
          if (!guarded) return JSON.parse(await readFile(`${at}/state`, 'utf8'));
          return JSON.parse(
            String(await directory.withFence(current.grant, (dir) => dir.read('state'))),
          );
        },
        write: async (entry) => {
          const data = JSON.stringify(entry);
          if (guarded) {
            await directory.withFence(current.grant, (dir) =>
              dir.commit([
                { type: 'write', path: 'state', data },
                { type: 'append', path: 'history', data: `${data}\n` },
              ]),
            );
          } else {
            await writeFile(`${at}/state`, data);
            await appendFile(`${at}/history`, `${data}\n`);
          }
        },
        close: () => directory.close(),
      };
    },

    http: async ({ at }) => ({
      read: async () => {
        const response = await fetch(at, { headers: { 'holdfast-token': current.grant } });
        if (response.ok) return (await response.json()) as Entry;
        const body = await response.text();
        throw rejectionOf(response.status, body) ?? new Error(body);
      },
      write: (entry) => put(at, entry),
      close: async () => {},
    }),

    object: async ({ at, guarded }) => {
      const guard = guarded
        ? await guardObjects({ url: at }, { lock: lockOf('object') })
        : undefined;
      return {
        read: async () => {
          if (guard) {
            const data = await guard.withFence(current.grant, (objects) => objects.read('state'));
            return data ? JSON.parse(String(data)) : INITIAL_STATE;
          }
          const response = await fetch(`${at}/state`);
          return response.ok ? ((await response.json()) as Entry) : INITIAL_STATE;
        },
        write: async (entry) => {
          const body = JSON.stringify(entry);
          if (guard)
            await guard.withFence(current.grant, (objects) => objects.write('state', body));
          else await fetch(`${at}/state`, { method: 'PUT', body });
        },
        close: async () => {},
      };
    },

    stream: async ({ at, guarded }) => {
      let line: DeviceConnection | undefined;
      const ask = async (token: string, words: string): Promise<string> => {
        if (!line || line.token !== token || line.socket.destroyed) {
          line?.socket.destroy();
          line = await connectDevice(Number(at), token, guarded);
        }
        return await line.ask(words);
      };
      return {
        // Read on the same connection that the write will use, so that both have the same token.
        read: async () => JSON.parse(await ask(current.token, 'get')),
        write: async (entry) => {
          const reply = await ask(entry.token, `set ${JSON.stringify(entry)}`);
          if (reply !== `done ${entry.operation}`) throw toError(reply);
        },
        close: async () => line?.socket.destroy(),
      };
    },

    cache: async ({ at, control, guarded }) => ({
      read: async () => {
        const headers = guarded ? { 'holdfast-token': current.grant } : {};
        const response = await fetch(`${at}/now`, { headers });
        if (response.ok) return (await response.json()) as Entry;
        const body = await response.text();
        throw rejectionOf(response.status, body) ?? new Error(body);
      },
      write: async (entry) => {
        await put(`${at}/page`, entry);
        const headers = { 'holdfast-token': current.grant };
        const method = guarded ? 'POST' : 'PURGE';
        const response = await fetch(`${control}/page`, { method, headers });
        const body = await response.text();
        if (!response.ok) throw rejectionOf(response.status, body) ?? new Error(body);
      },
      close: async () => {},
    }),
  };

/**
 * This worker's current grant, serialized. A `Grant` object would fail locally once it expired, so
 * the high-water mark would never be tested. Guarded reads advance the mark first, because until
 * then an older holder could still change the data.
 */
export const current = { grant: '', token: '0' };

/** Returns the full name of the lock that the guarded workers use, including their namespace. */
export function lockOf(guard: GuardName): string {
  return `guarded/${guard}`;
}

async function put(url: string, entry: Entry): Promise<void> {
  const response = await fetch(url, {
    method: 'PUT',
    body: JSON.stringify(entry),
    headers: { 'holdfast-token': current.grant },
  });
  const body = await response.text();
  if (!response.ok) throw rejectionOf(response.status, body) ?? new Error(body);
}

interface DeviceConnection {
  readonly token: string;
  readonly socket: Socket;
  ask(words: string): Promise<string>;
}

async function connectDevice(
  port: number,
  token: string,
  guarded: boolean,
): Promise<DeviceConnection> {
  const socket = createConnection({ port, host: '127.0.0.1' });
  const waiting: ((reply: string) => void)[] = [];
  /** The guard rejects an older holder as soon as a newer one connects, without waiting for a command. */
  let rejection: string | undefined;
  socket.on('error', () => {});
  socket.on('close', () => {
    for (const wake of waiting.splice(0)) wake('connection closed');
  });
  createInterface({ input: socket }).on('line', (text) => {
    if (text.startsWith('stale:')) rejection = text;
    if (text) waiting.shift()?.(text);
  });
  const ask = (words: string): Promise<string> =>
    new Promise((resolve) => {
      if (rejection) return resolve(rejection);
      waiting.push(resolve);
      if (words) socket.write(`${words}\n`);
      if (socket.destroyed) resolve('connection closed');
    });
  if (guarded) {
    const reply = await ask(`holdfast ${current.grant}`);
    if (!reply.startsWith('ok ')) throw toError(reply);
  }
  return { token, socket, ask };
}

function toError(reply: string): Error {
  return reply.startsWith('stale:')
    ? new HoldfastError('stale-token', reply)
    : new HoldfastError('unavailable', reply, { outcome: 'unknown' });
}
