/** Connects to Redis through the package `redis`. */
import { abortable } from '../../../base/abort.ts';
import { abortAfter, type Clock } from '../../../base/clock.ts';
import { errorMessage, HoldfastError } from '../../../model/errors.ts';
import {
  type Address,
  type AddressMap,
  type DriverSettings,
  type Endpoint,
  loadPackage,
  mapAddress,
  type Topology,
} from './driver.ts';

interface Options {
  readonly [name: string]: unknown;
  readonly socket?: object;
}

/** The options of a client for a cluster or for Sentinel. */
interface GroupOptions {
  readonly rootNodes?: readonly Options[];
  readonly defaults?: Options;
  readonly name?: string;
  readonly sentinelRootNodes?: readonly Address[];
  readonly sentinelClientOptions?: Options;
  readonly nodeClientOptions?: Options;
  readonly nodeAddressMap?: AddressMap;
}

interface Client {
  readonly options?: Options;
  readonly isOpen: boolean;
  duplicate(options?: Options): Client;
  connect(): Promise<unknown>;
  destroy(): void;
  unref(): void;
  sendCommand(words: readonly string[]): Promise<unknown>;
  subscribe(channel: string, listener: (text: string) => void): Promise<void>;
  on(event: 'error', listener: (error: Error) => void): unknown;
}

interface Package {
  createClient(options: Options): Client;
}

const ASK_MS_MAX = 10_000;

/** These options turn off every feature that would repeat, delay or rewrite a command or its reply. */
const PLAIN = {
  // A client has parsed its URL into the other options.
  url: undefined,
  RESP: 2,
  commandOptions: { timeout: undefined },
  commandsQueueMaxLength: undefined,
  clientSideCache: undefined,
  emitInvalidate: false,
  maintNotifications: 'disabled',
  disableClientInfo: true,
  pingInterval: undefined,
  readonly: false,
  keyPrefix: undefined,
};

export async function load(): Promise<(settings: DriverSettings) => Endpoint> {
  const template = (await loadPackage<Package>('redis')).createClient({});
  return ({ host, port, family, tls, db, ...login }) =>
    endpoint(template, {
      ...login,
      database: db,
      socket: { host, port, family, ...tls, tls: !!tls },
    });
}

export async function readTopology(target: object, clock: Clock): Promise<Topology> {
  const client = target as Client;
  if ('options' in target) {
    const selected = client.isOpen ? { database: await askDatabase(client, clock) } : {};
    return {
      seeds: [endpoint(client, selected)],
      locate: (address) => endpoint(client, { socket: mapAddress(address) }),
    };
  }
  const group = readGroupOptions(client);
  const { createClient } = await loadPackage<Package>('redis');
  const { defaults, rootNodes = [], sentinelRootNodes = [], nodeAddressMap } = group;
  const template = (options?: Options): Client =>
    createClient({ ...defaults, ...options, socket: { ...defaults?.socket, ...options?.socket } });
  const at = (options: Options | undefined) => {
    const base = template(options);
    return (address: Address) => endpoint(base, { socket: mapAddress(address, nodeAddressMap) });
  };
  return {
    seeds: group.name
      ? sentinelRootNodes.map(at(group.sentinelClientOptions))
      : rootNodes.map((node) => endpoint(template(node), {})),
    primaryName: group.name,
    locate: at(group.nodeClientOptions ?? rootNodes[0]),
  };
}

/** Asks the server which database the client uses, because the client keeps the result of `select` in a private field. */
async function askDatabase(client: Client, clock: Clock): Promise<number> {
  const limit = abortAfter(clock, ASK_MS_MAX, 'no answer came in time');
  try {
    const info = await abortable(client.sendCommand(['CLIENT', 'INFO']), limit.signal);
    const [, database] = /\bdb=(\d+)/.exec(String(info)) ?? [];
    if (!database) throw new Error('ERR the answer names no database');
    return Number(database);
  } catch (error) {
    const reply = errorMessage(error);
    throw new HoldfastError(
      /^(ERR|NOPERM) /.test(reply) ? 'unsupported' : 'unavailable',
      `the Redis client cannot tell its database with CLIENT INFO (${reply}): pass a client that is not connected, such as client.duplicate({ database: 0 }), or the URL`,
    );
  } finally {
    limit.unlink();
  }
}

/**
 * Reads the private options of a client for a cluster or for Sentinel. `duplicate` passes them to the client's
 * constructor. Here that constructor is replaced by `Object`, and `new Object(x)` returns `x`.
 */
function readGroupOptions(client: Client): GroupOptions {
  return Object.create(Object.create(client, { constructor: { value: Object } })).duplicate();
}

function endpoint(template: Client, options: Options): Endpoint {
  return (onError) => {
    // `destroy` does not reach a socket that is still connecting.
    const closed = new AbortController();
    const plain = { reconnectStrategy: false, socketTimeout: undefined, signal: closed.signal };
    const socket = { ...template.options?.socket, ...options.socket, ...plain };
    const client = template.duplicate({ ...options, ...PLAIN, socket });
    // The report is delayed until the package has failed its commands with this error, which says more than the error
    // of `destroy`.
    client.on('error', (error) => queueMicrotask(() => onError(error)));
    client.unref();
    return {
      connect: () => client.connect(),
      send: (words) => client.sendCommand(words),
      subscribe: async (channel, onMessage) => await client.subscribe(channel, onMessage),
      close() {
        try {
          client.destroy();
        } catch {
          // Some versions throw if the socket has closed by itself.
        }
        closed.abort();
      },
    };
  };
}
