/** Connects to Redis using the `redis` package. */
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

/** Options for a cluster or Sentinel client. */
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

/** Disables every feature that would retry, delay, or rewrite a command or its reply. */
const PLAIN = {
  // The client has already parsed its URL into the other options.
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

/** Asks the server which database is selected, because the client keeps that in a private field. */
async function askDatabase(client: Client, clock: Clock): Promise<number> {
  const limit = abortAfter(clock, ASK_MS_MAX, 'timed out waiting for a response');
  try {
    const info = await abortable(client.sendCommand(['CLIENT', 'INFO']), limit.signal);
    const [, database] = /\bdb=(\d+)/.exec(String(info)) ?? [];
    if (!database) throw new Error("ERR the response doesn't include a database");
    return Number(database);
  } catch (error) {
    const reply = errorMessage(error);
    throw new HoldfastError(
      /^(ERR|NOPERM) /.test(reply) ? 'unsupported' : 'unavailable',
      `Couldn't determine the Redis client's database with CLIENT INFO (${reply}). Pass the URL or a client that isn't connected, such as client.duplicate({ database: 0 }).`,
    );
  } finally {
    limit.unlink();
  }
}

/**
 * Reads a cluster or Sentinel client's private options. `duplicate` passes them to the client's
 * constructor, so we swap that constructor for `Object`, because `new Object(x)` returns `x`.
 */
function readGroupOptions(client: Client): GroupOptions {
  return Object.create(Object.create(client, { constructor: { value: Object } })).duplicate();
}

function endpoint(template: Client, options: Options): Endpoint {
  return (onError) => {
    // We need a signal too, because `destroy` doesn't close a socket that's still connecting.
    const closed = new AbortController();
    const plain = { reconnectStrategy: false, socketTimeout: undefined, signal: closed.signal };
    const socket = { ...template.options?.socket, ...options.socket, ...plain };
    const client = template.duplicate({ ...options, ...PLAIN, socket });
    // Let the package reject its pending commands with this error first. Otherwise, they'd get the
    // less informative error from `destroy`.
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
          // Ignore the error that some versions of `redis` throw if the socket is already closed.
        }
        closed.abort();
      },
    };
  };
}
