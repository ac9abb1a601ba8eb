/** Connects to Redis using the `ioredis` package. */
import type { Socket } from 'node:net';
import { type Clock, waitAtMost } from '../../../base/clock.ts';
import { HoldfastError } from '../../../model/errors.ts';
import { checkPeer } from '../../../peer.ts';
import {
  type AddressMap,
  type DriverSettings,
  type Endpoint,
  loadPackage,
  mapAddress,
  type Topology,
} from './driver.ts';

interface Options {
  readonly [name: string]: unknown;
  readonly name?: string;
  readonly sentinels?: readonly object[];
  readonly redisOptions?: object;
  readonly natMap?: AddressMap;
}

interface Client {
  readonly isCluster: false;
  readonly options: Options;
  /** The currently selected database. `select` updates this field but not `options`. */
  readonly condition?: { readonly select: number } | null;
  readonly status: string;
  readonly stream?: Socket;
  duplicate(options: object): Client;
  /** Replaces the options. Accepts URLs, ports, and objects, and earlier arguments win. */
  parseOptions(...options: readonly unknown[]): void;
  connect(): Promise<void>;
  disconnect(): void;
  call(command: string, args: readonly string[]): Promise<unknown>;
  subscribe(channel: string): Promise<unknown>;
  off(event: string, listener: () => void): unknown;
  on(event: 'error' | 'end' | 'ready' | 'close', listener: (error?: Error) => void): unknown;
  on(event: 'message', listener: (channel: string, text: string) => void): unknown;
}

interface Cluster {
  readonly isCluster: true;
  readonly options: Options;
  readonly startupNodes: readonly unknown[];
  nodes(): readonly Client[];
}

const READY_MS_MAX = 10_000;

/** Disables every feature that would retry, delay, or rewrite a command or its reply. */
const PLAIN = {
  lazyConnect: true,
  retryStrategy: null,
  reconnectOnError: null,
  enableReadyCheck: false,
  enableAutoPipelining: false,
  disableClientInfo: true,
  disconnectTimeout: 0,
  commandTimeout: undefined,
  socketTimeout: undefined,
  sentinels: null,
  readOnly: false,
  // The backend's keys already include the client's prefix.
  keyPrefix: '',
  stringNumbers: false,
  protocol: 2,
  replyMapping: 'legacy',
};

export async function load(): Promise<(settings: DriverSettings) => Endpoint> {
  const template = await createClient();
  return (settings) => endpoint(template, settings);
}

async function createClient(): Promise<Client> {
  const Redis = await loadPackage<new (options: object) => Client>('ioredis');
  return new Redis(PLAIN);
}

export async function readTopology(target: object, clock: Clock): Promise<Topology> {
  checkPeer('ioredis');
  const client = target as Client | Cluster;
  if (client.isCluster) return await readCluster(client);
  if (client.status.includes('connect')) await waitForAttempt(client, clock);
  const { sentinels, natMap, name, ...options } = client.options;
  const tls = sentinels && !options.enableTLSForSentinelMode ? undefined : options.tls;
  const db = client.condition?.select ?? options.db;
  const sentinel = {
    port: 26_379,
    db: 0,
    username: options.sentinelUsername,
    password: options.sentinelPassword,
    tls: options.sentinelTLS,
  };
  const seeds = sentinels?.map((address) => ({ ...sentinel, ...address })) ?? [{ db }];
  return {
    seeds: seeds.map((seed) => endpoint(client, seed)),
    primaryName: sentinels ? name : undefined,
    locate: (address) => endpoint(client, { ...mapAddress(address, natMap), tls, db }),
  };
}

/**
 * Waits for the client to connect or fail, since an app may select its database once it's ready.
 */
async function waitForAttempt(client: Client, clock: Clock): Promise<void> {
  const events = ['ready', 'close', 'end', 'error'] as const;
  const ended = Promise.withResolvers<true>();
  const end = (): void => ended.resolve(true);
  for (const event of events) client.on(event, end);
  const hasEnded = await waitAtMost(clock, READY_MS_MAX, ended.promise);
  for (const event of events) client.off(event, end);
  if (hasEnded) return;
  throw new HoldfastError(
    'unavailable',
    `The Redis client wasn't ready after ${READY_MS_MAX} ms. Redis isn't responding or is still loading its data.`,
  );
}

async function readCluster(cluster: Cluster): Promise<Topology> {
  const { redisOptions, natMap } = cluster.options;
  // Prefer cloning one of the cluster's clients, because a bundled app can't import `ioredis`.
  const sample = cluster.nodes()[0] ?? (await createClient());
  const template = (node: unknown): Client => {
    const client = sample.duplicate(PLAIN);
    client.parseOptions({ ...PLAIN, db: 0 }, node, redisOptions);
    return client;
  };
  const first = template(cluster.startupNodes[0]);
  return {
    seeds: cluster.startupNodes.map((node) => endpoint(template(node), {})),
    locate: (address) => endpoint(first, mapAddress(address, natMap)),
  };
}

function endpoint(template: Client, options: object): Endpoint {
  return (onError) => {
    const client = template.duplicate({ ...options, ...PLAIN });
    client.on('error', onError);
    client.on('end', () => onError(new Error('the connection was closed')));
    const unref = (): unknown => client.stream?.unref();
    return {
      connect() {
        // A hung connection attempt must not keep the process alive. There's no event for when the
        // socket is created, so wait one turn of the event loop.
        setImmediate(unref);
        return client.connect().then(unref);
      },
      send: (words) => client.call(words[0] as string, words.slice(1)),
      async subscribe(channel, onMessage) {
        client.on('message', (_, text) => onMessage(text));
        await client.subscribe(channel);
      },
      close() {
        client.disconnect();
        client.stream?.destroy();
      },
    };
  };
}
