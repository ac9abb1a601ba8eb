/** Starts Redis or Valkey: one server, replicas, Sentinel, or a cluster. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { Redis as Client } from 'ioredis';
import { COMMAND_MS_MAX, type Daemon, freePort, freshDirectory, startDaemon } from './daemon.ts';
import { startProxy } from './proxy.ts';

export interface Redis extends Daemon {
  readonly url: string;
  readonly options: RedisOptions;
  /** Sends one command on a separate connection. */
  command(name: string, ...args: (string | number)[]): Promise<unknown>;
  /** Restarts the server after `kill()`, with the same port and files. */
  restart(): Promise<Redis>;
}

export interface RedisOptions {
  readonly program?: 'redis' | 'valkey';
  /** Turns on the append-only file. Without it, no data survives a restart. */
  readonly appendFsync?: 'always' | 'everysec';
  /** Starts the server in cluster mode, with no other nodes and no slots assigned. */
  readonly cluster?: boolean;
  /** The default user's password, which is also included in `url`. */
  readonly password?: string;
  readonly args?: readonly string[];
}

export async function startRedis(options: RedisOptions = {}): Promise<Redis> {
  const { appendFsync, password, args = [] } = options;
  const directory = freshDirectory('redis');
  return await serve({ directory, port: await freePort() }, options, [
    ...['--dir', directory, '--save', '', '--repl-diskless-sync-delay', '0'],
    // Load replication data without a file. Otherwise, a replica would leave a snapshot that it
    // loads after a restart.
    ...['--repl-diskless-load', 'swapdb'],
    ...(appendFsync ? ['--appendonly', 'yes', '--appendfsync', appendFsync] : []),
    ...(password ? ['--masterauth', password] : []),
    ...(options.cluster
      ? ['--cluster-enabled', 'yes', '--cluster-port', String(await freePort())]
      : []),
    ...args,
  ]);
}

async function serve(
  place: { readonly directory: string; readonly port: number },
  options: RedisOptions,
  args: readonly string[],
): Promise<Redis> {
  const { port } = place;
  const { password, program = 'redis' } = options;
  const url = `redis://${password ? `:${password}@` : ''}127.0.0.1:${port}`;
  const command: Redis['command'] = (name, ...words) => {
    const once = { retryStrategy: null, enableReadyCheck: false, disconnectTimeout: 0 };
    const client = new Client(url, { ...once, protocol: 2, commandTimeout: COMMAND_MS_MAX });
    client.on('error', () => {});
    return client.call(name, words).finally(() => client.disconnect());
  };
  const daemon = await startDaemon({
    ...place,
    command: `${program}-server`,
    args: [
      ...args,
      '--port',
      String(port),
      '--bind',
      '127.0.0.1',
      ...(password ? ['--requirepass', password] : []),
    ],
    // Redis accepts connections before it has loaded its file.
    ready: async () => (await command('PING')) === 'PONG',
    // Use SIGKILL, because SIGTERM makes a primary wait for lagging replicas.
    stopSignal: 'SIGKILL',
  });
  return { ...daemon, url, options, command, restart: () => serve(place, options, args) };
}

export interface Replica extends Redis {
  /**
   * Stops delivering writes to the replica, while both sides still think that they're connected.
   */
  lag(): void;
  /** Closes the replica's connection to the primary, and keeps it from reconnecting. */
  cutOff(): void;
  /** Undoes `lag` or `cutOff`, and resolves once the replica has all earlier writes. */
  catchUp(): Promise<void>;
  bytesBehind(): Promise<number>;
  promote(): Promise<void>;
}

/** Starts a replica, and resolves once it has the primary's data. */
export async function startReplica(primary: Redis): Promise<Replica> {
  const server = await startRedis(primary.options);
  const proxy = await startProxy(primary.port);
  const offset = async (of: Redis): Promise<number> =>
    Number(/master_repl_offset:(\d+)/.exec(String(await of.command('INFO', 'replication')))?.[1]);
  let stopped: Promise<unknown> | undefined;
  const stop = async (): Promise<void> => {
    stopped ??= Promise.all([proxy.close(), server.stop()]);
    await stopped;
  };
  const replica: Replica = {
    ...server,
    lag() {
      proxy.target = undefined;
      proxy.silence();
    },
    cutOff() {
      proxy.target = undefined;
      proxy.cut();
    },
    async catchUp() {
      if (proxy.target === undefined) proxy.cut();
      proxy.target = primary.port;
      await untilReply(server, ['INFO', 'replication'], 'master_link_status:up');
      // After a full sync, the primary sends nothing until the replica acknowledges it. Publish a
      // message so that there's a new offset to wait for.
      await primary.command('PUBLISH', 'catch-up', '');
      const wanted = await offset(primary);
      await until('the replica has caught up', async () => (await offset(server)) >= wanted);
    },
    bytesBehind: async () => (await offset(primary)) - (await offset(server)),
    promote: async () => void (await server.command('REPLICAOF', 'NO', 'ONE')),
    stop,
    [Symbol.asyncDispose]: stop,
  };
  await server.command('REPLICAOF', '127.0.0.1', proxy.port);
  await replica.catchUp();
  return replica;
}

export interface Sentinel extends Redis {
  /** The name under which Sentinel monitors the primary. */
  readonly name: string;
  primaryPort(): Promise<number>;
  /**
   * Promotes a replica, even if the primary is up. Resolves once Sentinel reports the new primary.
   */
  failOver(): Promise<void>;
}

/**
 * Starts one Sentinel with a quorum of one. You can pass its `url` to `connect`. Start any replicas
 * before you call this.
 */
export async function startSentinel(
  primary: Redis,
  options: { readonly downAfterMs?: number; readonly password?: string } = {},
): Promise<Sentinel> {
  const name = 'main';
  const { password } = primary.options;
  const directory = freshDirectory('sentinel');
  const file = join(directory, 'sentinel.conf');
  const lines = [
    `sentinel monitor ${name} 127.0.0.1 ${primary.port} 1`,
    `sentinel down-after-milliseconds ${name} ${options.downAfterMs ?? 2_000}`,
    ...(password ? [`sentinel auth-pass ${name} ${password}`] : []),
  ];
  writeFileSync(file, `${lines.join('\n')}\n`);
  const server = await serve({ directory, port: await freePort() }, options, [file, '--sentinel']);
  if (String(await primary.command('INFO', 'replication')).includes('slave0:')) {
    await untilReply(server, ['SENTINEL', 'replicas', name], 'master-link-status,ok');
  }
  const primaryPort = async (): Promise<number> =>
    Number(((await server.command('SENTINEL', 'get-master-addr-by-name', name)) as string[])[1]);
  return {
    ...server,
    name,
    url: `redis+sentinel://${password ? `:${password}@` : ''}127.0.0.1:${server.port}/${name}`,
    primaryPort,
    async failOver() {
      const before = await primaryPort();
      await untilReply(server, ['SENTINEL', 'failover', name], 'OK');
      await until('the primary has changed', async () => (await primaryPort()) !== before);
    },
  };
}

export interface RedisCluster extends AsyncDisposable {
  /** The first node's URL. */
  readonly url: string;
  readonly nodes: readonly Redis[];
  owner(key: string): Promise<Redis>;
  /** Migrates the slot of a key to another node. */
  moveSlot(key: string): Promise<void>;
  stop(): Promise<void>;
}

/** Starts a Redis Cluster with three primaries. */
export async function startRedisCluster(options: RedisOptions = {}): Promise<RedisCluster> {
  const nodes: Redis[] = [];
  for (const [from, to] of [
    [0, 5_460],
    [5_461, 10_922],
    [10_923, 16_383],
  ] as const) {
    const node = await startRedis({ ...options, cluster: true });
    await node.command('CLUSTER', 'ADDSLOTSRANGE', from, to);
    await node.command('CLUSTER', 'SET-CONFIG-EPOCH', nodes.length + 1);
    const [, bus = ''] = (await node.command('CONFIG', 'GET', 'cluster-port')) as string[];
    for (const other of nodes) await other.command('CLUSTER', 'MEET', '127.0.0.1', node.port, bus);
    nodes.push(node);
  }
  for (const node of nodes) await untilReply(node, ['CLUSTER', 'INFO'], 'cluster_state:ok');
  const stop = async (): Promise<void> =>
    void (await Promise.all(nodes.map((node) => node.stop())));
  const owner = (key: string): Promise<Redis> =>
    Promise.any(nodes.map((node) => node.command('EXISTS', key).then(() => node)));
  const moveSlot = async (key: string): Promise<void> => {
    const from = await owner(key);
    const [to, third] = nodes.filter((node) => node !== from) as [Redis, Redis];
    const slot = Number(await from.command('CLUSTER', 'KEYSLOT', key));
    const set = async (node: Redis, state: string, other: Redis): Promise<unknown> =>
      await node.command(
        'CLUSTER',
        'SETSLOT',
        slot,
        state,
        String(await other.command('CLUSTER', 'MYID')),
      );
    await set(to, 'IMPORTING', from);
    await set(from, 'MIGRATING', to);
    const keys = (await from.command('CLUSTER', 'GETKEYSINSLOT', slot, 1_000)) as string[];
    const login = options.password ? ['AUTH', options.password] : [];
    await from.command('MIGRATE', '127.0.0.1', to.port, '', 0, 5_000, ...login, 'KEYS', ...keys);
    for (const node of [to, from, third]) await set(node, 'NODE', to);
  };
  return { url: nodes[0]!.url, nodes, owner, moveSlot, stop, [Symbol.asyncDispose]: stop };
}

/**
 * Counts how many calls took the short path and the general path of the backend's Lua script. Both
 * paths call `TIME`, but only the general one calls `HSETNX`. Opening a backend also calls `TIME`,
 * so it counts as one short call.
 */
export async function countPaths(...servers: Redis[]): Promise<{ short: number; general: number }> {
  const stats = (
    await Promise.all(servers.map((each) => each.command('INFO', 'commandstats')))
  ).join();
  const count = (name: string): number =>
    [...stats.matchAll(new RegExp(`_${name}:calls=(\\d+).*?rejected_calls=(\\d+)`, 'g'))].reduce(
      (sum, [, calls, rejected]) => sum + Number(calls) + Number(rejected),
      0,
    );
  return { short: count('time') - count('hsetnx'), general: count('hsetnx') };
}

function untilReply(server: Redis, words: [string, ...string[]], part: string): Promise<void> {
  return until(`${words.join(' ')} says ${part}`, async () =>
    String(await server.command(...words).catch(() => '')).includes(part),
  );
}

async function until(what: string, isTrue: () => Promise<boolean>): Promise<void> {
  const endMs = performance.now() + COMMAND_MS_MAX;
  while (!(await isTrue())) {
    if (performance.now() > endMs) throw new Error(`gave up waiting until ${what}`);
    await pause(50);
  }
}
