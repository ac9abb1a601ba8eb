/** The faults for `prove transaction-locks`. Each one throws if it didn't take effect. */
import { setTimeout as pause } from 'node:timers/promises';
import { stopProcess } from '#support/servers/daemon.ts';
import { killServer, startStandby } from '#support/servers/postgres.ts';
import type { Run, Worker } from './fleet.ts';
import { type Load, NAMES } from './load.ts';
import { type Job, TTL_MS } from './messages.ts';
import { query, type World } from './world.ts';

interface Scene {
  readonly load: Load;
  /** The workers to pause or kill. One connects directly, and the other through PgBouncer. */
  readonly victims: readonly Worker[];
  /** Resolves when it's time to inject the fault. */
  aim(): Promise<void>;
}

export type Fault = (world: World, scene: Scene) => Promise<void>;

export const FAULTS: Readonly<Record<string, Fault>> = {
  pause: pauseVictims,
  kill: killVictims,
  crash: crashServer,
  failover: failOver,
};

/**
 * The holders to catch with a fault. They alternate between the two victims, so the first two give
 * each victim a transaction lock.
 */
const HOLDERS: readonly Omit<Job, 'names' | 'delay'>[] = [
  { kind: 'withLock', isolation: 'read committed' },
  { kind: 'withLock', isolation: 'read committed' },
  { kind: 'withLock', isolation: 'repeatable read' },
  { kind: 'lease', isolation: 'serializable', isSerialized: true },
  { kind: 'reader', isolation: 'repeatable read', isSerialized: true },
];
const ATTEMPTS_MAX = 200;

/**
 * Has the victims take every lock, each in a different way, and leaves their jobs waiting after
 * their first read.
 */
export async function catchHolders({ fleet }: World, victims: readonly Worker[]): Promise<Run[]> {
  const caught: Run[] = [];
  for (let attempts = 0; caught.length < HOLDERS.length; attempts++) {
    const i = caught.length;
    if (attempts === ATTEMPTS_MAX) throw new Error(`no job has held ${NAMES[i]} as wanted`);
    const job = { ...HOLDERS[i]!, names: [NAMES[i]!] as const };
    const run = await fleet.startUntilGate(victims[i % victims.length]!, job);
    if (run.gate?.isTransactionLock === (job.isolation === 'read committed')) caught.push(run);
    else await fleet.finish(run);
  }
  return caught;
}

async function pauseVictims({ workers }: World, { load, victims, aim }: Scene): Promise<void> {
  await aim();
  await Promise.all(victims.map(({ child }) => stopProcess(child.pid!)));
  await pause(TTL_MS);
  const others = workers.filter((worker) => !victims.includes(worker));
  await load.waitForProgress('during a pause', others);
  for (const { child } of victims) child.kill('SIGCONT');
}

async function killVictims({ fleet }: World, { victims, aim }: Scene): Promise<void> {
  await aim();
  await Promise.all(victims.map((worker) => fleet.replace(worker)));
}

async function crashServer(world: World, { aim }: Scene): Promise<void> {
  await aim();
  await killServer(world.server);
  const server = await world.server.restart();
  world.context.cleanup(() => server.stop());
  world.server = server;
  await world.fleet.until(() => server.output().includes('automatic recovery'), 'a recovery');
}

async function failOver(world: World, { load, aim }: Scene): Promise<void> {
  const { context, fleet, proxy, server: primary } = world;
  const standby = await startStandby(primary);
  context.cleanup(() => standby.stop());
  await query(world, "alter system set synchronous_standby_names = '*'");
  await query(world, 'select pg_reload_conf()');
  const synchronous = "select from pg_stat_replication where sync_state = 'sync'";
  await fleet.until(async () => (await query(world, synchronous)).length > 0, 'the standby');
  await load.waitForProgress('with a synchronous standby');
  await aim();
  await killServer(primary);
  await primary.stop();
  world.server = standby;
  const [promotion] = await query(world, 'select pg_promote() as "isDone"');
  if (!promotion?.isDone) throw new Error('the standby was not promoted');
  proxy.target = standby.port;
  proxy.cut();
}
