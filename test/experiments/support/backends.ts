/** Starts backends that several processes can share, and defines the faults for each one. */
import { mkdtemp } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { type Etcd, startEtcdCluster } from '#support/servers/etcd.ts';
import { type Product, startLockDatabase } from '#support/servers/lock-databases.ts';
import {
  type Postgres,
  startPgBouncer,
  startPostgres,
  startStandby,
} from '#support/servers/postgres.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { startRedis, startRedisCluster, startReplica } from '#support/servers/redis.ts';
import { eventually } from '#support/waiting.ts';
import type { Context } from '../../../scripts/experiment.ts';

/**
 * Faults by name. Each function resolves when its fault is over, and throws if the fault didn't
 * take effect.
 */
export type Faults = Readonly<Record<string, () => Promise<void>>>;

export interface RunningBackend {
  readonly url: string;
  readonly faults: Faults;
  /** The names of the faults that make the backend lose acknowledged writes. */
  readonly losses?: readonly string[];
}

type BackendStarters = Readonly<Record<string, (context: Context) => Promise<RunningBackend>>>;

const DURABLE_BACKENDS: BackendStarters = {
  directory: async ({ scratch }) => ({ url: await mkdtemp(join(scratch, 'locks-')), faults: {} }),
  postgres: startPrimary,
  pgbouncer: startPooler,
  etcd: startCluster,
};

const BACKENDS: BackendStarters = {
  ...DURABLE_BACKENDS,
  redis: (context) => startRedisPrimary(context, 'redis'),
  mariadb: (context) => startDatabase(context, 'MariaDB'),
  mysql: (context) => startDatabase(context, 'MySQL'),
  mongodb: (context) => startDatabase(context, 'MongoDB'),
  valkey: (context) => startRedisPrimary(context, 'valkey'),
  async 'redis-cluster'({ cleanup }) {
    const { url, stop } = await startRedisCluster();
    cleanup(stop);
    return { url, faults: {} };
  },
};

export const REDIS_PACKAGES = {
  'redis-server': 'redis-server',
  'valkey-server': 'conda-forge:valkey-server',
};

/** Picks the server for a proof that starts its own: Redis, or Valkey with `--backend valkey`. */
export function chooseRedis({ options }: Context): { readonly program: 'redis' | 'valkey' } {
  return { program: options.backend === 'valkey' ? 'valkey' : 'redis' };
}

export const BACKEND_PACKAGES = {
  etcd: 'etcd-server',
  postgres: 'postgresql',
  pgbouncer: 'pgbouncer',
};

/**
 * Returns the backend given by `--backend`. By default, a short run uses a directory, and a long
 * run uses every durable backend plus `others`.
 */
export function chooseBackends(
  { options: { backend }, long }: Context,
  others: readonly string[] = [],
): readonly string[] {
  if (typeof backend === 'string') return [backend];
  return long ? [...Object.keys(DURABLE_BACKENDS), ...others] : ['directory'];
}

/**
 * Runs the callback with a backend, and then cleans up everything that it started. `target` is
 * either the name of a backend to start, or the URL of a running one.
 */
export async function withBackend<T>(
  outer: Context,
  target: string,
  callback: (backend: RunningBackend, context: Context) => Promise<T>,
): Promise<T> {
  const start = BACKENDS[target];
  if (!start && !/[:/]/.test(target))
    throw new Error(`--backend takes a URL, or one of ${Object.keys(BACKENDS).join(', ')}`);
  const steps: (() => unknown)[] = [];
  const cleanUp = async (): Promise<void> => {
    while (steps.length > 0) await steps.pop()!();
  };
  outer.cleanup(cleanUp);
  const context: Context = { ...outer, cleanup: (step) => steps.push(step) };
  try {
    return await callback(start ? await start(context) : { url: target, faults: {} }, context);
  } finally {
    await cleanUp();
  }
}

/** Starts PostgreSQL behind a proxy, so that a failover can redirect clients to the new primary. */
async function startPrimary({ cleanup }: Context): Promise<RunningBackend> {
  let primary = await startPostgres();
  cleanup(() => primary.stop());
  const proxy = await startProxy(primary.port);
  cleanup(() => proxy.close());
  const restart = async (): Promise<void> => {
    // Crash the server with SIGQUIT. SIGKILL would leave its child processes running, and they'd
    // keep it from restarting.
    primary.signal('SIGQUIT');
    await pause(1_000);
    await primary.kill();
    primary = await primary.restart();
  };
  const failOver = async (): Promise<void> => {
    const standby = await startStandby(primary);
    cleanup(() => standby.stop());
    await query(standby, `alter system set primary_conninfo = ''`);
    await query(standby, 'select pg_reload_conf()');
    await pause(1_500);
    const written = await query(primary, 'select pg_current_wal_flush_lsn()');
    await primary.stop();
    if ((await query(standby, `select pg_last_wal_replay_lsn() < '${written}'`)) !== 't')
      throw new Error('the standby does not lag');
    await query(standby, 'select pg_promote()');
    primary = standby;
    proxy.target = standby.port;
  };
  return {
    url: `postgres://postgres@127.0.0.1:${proxy.port}/postgres`,
    faults: { 'backend restart': restart, 'failover to a lagging standby': failOver },
    losses: ['failover to a lagging standby'],
  };
}

async function query(server: Postgres, sql: string): Promise<string> {
  const { code, stdout, stderr } = await server.psql(sql);
  if (code !== 0) throw new Error(stderr);
  return stdout;
}

async function startPooler(context: Context): Promise<RunningBackend> {
  const primary = await startPrimary(context);
  const pooler = await startPgBouncer({ port: Number(new URL(primary.url).port) }, { poolSize: 4 });
  context.cleanup(() => pooler.stop());
  return { ...primary, url: pooler.url };
}

async function startDatabase({ cleanup }: Context, product: Product): Promise<RunningBackend> {
  const database = await startLockDatabase(product);
  cleanup(() => database.stop());
  const faults = { 'backend restart': () => database.restart() };
  return { url: await database.createDatabase(), faults };
}

async function startRedisPrimary(
  { cleanup }: Context,
  program: 'redis' | 'valkey',
): Promise<RunningBackend> {
  let primary = await startRedis({ program });
  cleanup(() => primary.stop());
  const proxy = await startProxy(primary.port);
  cleanup(() => proxy.close());
  const totalLosses: Faults = {
    async 'restart without persistence'() {
      await primary.kill();
      primary = await primary.restart();
    },
    FLUSHALL: async () => void (await primary.command('FLUSHALL')),
  };
  const failOver = async (): Promise<void> => {
    const replica = await startReplica(primary);
    cleanup(() => replica.stop());
    replica.lag();
    await pause(1_500);
    if ((await replica.bytesBehind()) <= 0) throw new Error('the replica does not lag');
    await primary.stop();
    await replica.promote();
    primary = replica;
    proxy.target = replica.port;
  };
  const faults = { ...totalLosses, 'failover to a lagging replica': failOver };
  return {
    url: `redis://127.0.0.1:${proxy.port}`,
    faults,
    losses: Object.keys(faults),
  };
}

async function startCluster({ cleanup }: Context): Promise<RunningBackend> {
  const members = [...(await startEtcdCluster()).members];
  cleanup(() => Promise.all(members.map((member) => member.stop())));
  const revive = async (member: Etcd): Promise<void> => {
    members[members.indexOf(member)] = await member.restart();
  };
  const restart = async (): Promise<void> => {
    await Promise.all(members.map((member) => member.kill()));
    await Promise.all(members.map(revive));
  };
  const failOver = async (): Promise<void> => {
    const leader = await findLeader(members);
    await leader.kill();
    await findLeader(members);
    await revive(leader);
  };
  return {
    url: `etcd://${members.map(({ port }) => `127.0.0.1:${port}`).join()}`,
    faults: { 'backend restart': restart, 'failover to another member': failOver },
  };
}

/** Waits until one of these etcd members is the leader. */
export async function findLeader(members: readonly Etcd[]): Promise<Etcd> {
  let leader: Etcd | undefined;
  await eventually(async () => {
    leader = members[(await Promise.all(members.map(isLeader))).indexOf(true)];
    return leader !== undefined;
  }, 'a leader');
  return leader!;
}

async function isLeader({ url }: Etcd): Promise<boolean> {
  const metrics = await fetch(`${url}/metrics`).then(
    (response) => response.text(),
    () => '',
  );
  return metrics.includes('etcd_server_is_leader 1');
}
