/**
 * Guard suite subjects that sit in front of a resource, and receive the grant with each request.
 */
import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server } from 'node:http';
import { type AddressInfo, createConnection } from 'node:net';
import { createInterface } from 'node:readline';
import { Transform } from 'node:stream';
import { text } from 'node:stream/consumers';
import { type CacheAgent, guardCache } from '../../../packages/holdfast/src/guard/cache/index.ts';
import { type GateHandle, openGate } from '../../../packages/holdfast/src/guard/gate/gate.ts';
import {
  guardedService,
  guardHttp,
  guardProxy,
  problemOf,
} from '../../../packages/holdfast/src/guard/http/index.ts';
import { guardStream } from '../../../packages/holdfast/src/guard/stream/index.ts';
import { HoldfastError } from '../../../packages/holdfast/src/model/errors.ts';
import type {
  GuardSubject,
  GuardSuiteOptions,
} from '../../../packages/holdfast/src/testing/guard/subject.ts';
import { temporaryDirectory } from '../directory.ts';
import { listening } from '../listening.ts';

const rollback = 'the guard cannot undo what the resource has done';
const remote =
  'the holder is another process, which acquires its lock and aborts its requests itself';
const AT_THE_RESOURCE = { rollback, withLock: remote, signal: remote };

export const gateSubject: GuardSubject<GateHandle> = {
  lacks: AT_THE_RESOURCE,
  async create() {
    const marks = temporaryDirectory();
    const values = new Map<string, string>();
    return {
      async open(options) {
        const gate = await openGate(marks, options);
        return {
          withFence: (grant, callback, entry) =>
            gate.withFence(grant, callback, { resource: entry!.lock!.slice('orders/'.length) }),
          close: gate.close,
        };
      },
      read: async (_, name) => values.get(name),
      async write({ ensure }, name, value) {
        ensure();
        values.set(name, value);
      },
    };
  },
};

type Handler = (request: IncomingMessage) => Promise<string | undefined>;
type Protect = (
  handler: Handler,
  options: GuardSuiteOptions & { marks: string },
  closing: (() => unknown)[],
) => Promise<Server>;

/**
 * A subject for an HTTP service. The holder calls it through `guardedService`, and `protect` puts a
 * guard in front of it.
 */
function serviceSubject(protect: Protect): GuardSubject<typeof fetch> {
  return {
    lacks: { rollback },
    async create() {
      const marks = temporaryDirectory();
      const values = new Map<unknown, string>();
      const handler: Handler = async (request) => {
        if (request.method === 'PUT') values.set(request.url, await text(request));
        return values.get(request.url);
      };
      return {
        async open(options) {
          const closing: (() => unknown)[] = [];
          const url = await listening(
            await protect(handler, { ...options, marks }, closing),
            closing,
          );
          const service = await guardedService(url, { locks: options.locks });
          return { ...service, close: () => closeAll([...closing, service.close]) };
        },
        read: async (send, name) => (await (await send(name)).text()) || undefined,
        write: async (send, name, body) => (await send(name, { method: 'PUT', body })).text(),
      };
    },
  };
}

export const httpSubject: GuardSubject<typeof fetch> = serviceSubject(
  async (handler, { marks, ...options }, closing) => {
    const guard = await guardHttp(marks, options);
    closing.push(() => guard.close());
    return createServer(async (request, response) => {
      try {
        const resource = request.url!.slice(1);
        response.end(
          await guard.withFence(request, () => handler(request), { resource, response }),
        );
      } catch (error) {
        const { status, headers, body } = problemOf(error)!;
        response.writeHead(status, headers).end(body);
      }
    });
  },
);

export const proxySubject: GuardSubject<typeof fetch> = serviceSubject(
  async (handler, options, closing) => {
    const upstream = createServer(async (request, response) =>
      response.end(await handler(request)),
    );
    const routes = ['a', 'b'].map((name) => ({ path: new RegExp(`^/${name}$`), resource: name }));
    const proxy = await guardProxy(await listening(upstream, closing), { ...options, routes });
    closing.push(proxy.close);
    return proxy.server;
  },
);

/**
 * A subject for a line-based device, which stores each nonempty line and responds to every line
 * with the stored one.
 */
export const streamSubject: GuardSubject<(line: string) => Promise<string>> = {
  lacks: {
    ...AT_THE_RESOURCE,
    lifetime: remote,
    names: 'a device has one mark',
    sharing: 'the guard has the only connection to the device',
  },
  async create() {
    const marks = temporaryDirectory();
    let stored = '';
    return {
      async open(options) {
        const device = new Transform({
          transform(line, _, done) {
            stored = `${line}`.trim() || stored;
            done(null, `ok ${stored}\n`);
          },
        });
        const guard = await guardStream(device, {
          ...options,
          marks,
          resource: 'a',
          delimiter: 10,
        });
        await once(guard.server.listen(0, '127.0.0.1'), 'listening');
        return {
          async withFence(grant, callback) {
            const socket = createConnection(
              (guard.server.address() as AddressInfo).port,
              '127.0.0.1',
            ).on('error', () => {});
            const lines = createInterface(socket)
              .on('error', () => {})
              [Symbol.asyncIterator]();
            const ask = async (line: string): Promise<string> => {
              socket.write(`${line}\n`);
              const { value = '' } = await lines.next();
              if (!value.startsWith('ok ')) throw parseRejection(value);
              return value.slice('ok '.length);
            };
            return await ask(`holdfast ${grant}`)
              .then(() => callback(ask))
              .finally(() => socket.destroy());
          },
          close: () => guard.close(),
        };
      },
      read: async (ask) => (await ask('')) || undefined,
      write: (ask, _, value) => ask(value),
    };
  },
};

/**
 * A subject for the cache agent, which guards purges. A value counts as written when its purge
 * reaches the cache.
 */
export const cacheSubject: GuardSubject<(name: string) => Promise<void>> = {
  lacks: {
    ...AT_THE_RESOURCE,
    lifetime: 'a purge is one call, without a handle',
    sharing: 'a site has one agent',
    ordering: 'purges may overtake each other; the guard of the origin orders the writes',
  },
  async create() {
    const marks = temporaryDirectory();
    const closing: (() => unknown)[] = [];
    const values = new Map<string, string>();
    let agent: CacheAgent;
    let pending: string | undefined;
    const origin = await listening(
      createServer((_, response) => response.end()),
      closing,
    );
    const cache = {
      url: await listening(
        createServer((request, response) => agent.serve(request, response)),
        closing,
      ),
      purge: async (path: string) => void (pending && values.set(path, pending)),
    };
    return {
      async open(options) {
        agent = await guardCache(origin, { ...options, marks, caches: [cache] });
        return {
          withFence: async (grant, callback) => callback((name) => agent.purge(grant, `/${name}`)),
          close: () => agent.close(),
        };
      },
      async read(purge, name) {
        pending = undefined;
        await purge(name);
        return values.get(`/${name}`);
      },
      write(purge, name, value) {
        pending = value;
        return purge(name);
      },
      close: () => closeAll(closing),
    };
  },
};

/**
 * Turns a stream guard's rejection into an error. The rejection is a line of text, so the error
 * code has to be inferred.
 */
function parseRejection(line: string): Error {
  if (/stale: /.test(line)) return new HoldfastError('stale-token', line);
  if (/from a different lock backend/.test(line))
    return new HoldfastError('backend-mismatch', line);
  if (/the grant is for the/.test(line)) return new HoldfastError('wrong-lock', line);
  if (/is not a grant/.test(line)) return new HoldfastError('invalid-token', line);
  return new Error(line);
}

async function closeAll(closing: readonly (() => unknown)[]): Promise<void> {
  for (const close of closing.toReversed()) await close();
}
