/**
 * Kills a PostgreSQL lock backend and fails over to lagging standbys, with and without PgBouncer.
 *
 * Eight processes compete for one lock, and holders are paused past their TTL. Each holder writes
 * to a register that tracks the highest token, and puts a record in the backend. Tokens must be
 * unique, register updates must survive, the workload must resume after each fault, and a view must
 * end up matching the database. Every acknowledged record must exist and be written once, unless
 * the standby never received it.
 *
 * The control is a second register that gets the same writes and accepts them all.
 */

import {
  killServer,
  type Postgres,
  startPgBouncer,
  startPostgres,
  startStandby,
  stopReplication,
} from '#support/servers/postgres.ts';
import { startProxy, type TcpProxy } from '#support/servers/proxy.ts';
import { eventually } from '#support/waiting.ts';
import { connect } from '../../../packages/holdfast/src/client/client.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { WorkerPool } from './postgres/worker-pool.ts';

const CLIENTS = 8;
const TTL_MS = 1_500;
const PAUSE_MS = 3_000;
const PATIENCE_MS = 40_000;

interface World {
  readonly context: Context;
  readonly workers: WorkerPool;
  /** Forwards connections to the current primary. */
  readonly proxy: TcpProxy;
  /** Acknowledged records that hadn't reached a standby when it was promoted. */
  readonly lostInFailovers: Set<string>;
  server: Postgres;
}

export const experiment: Experiment = {
  about: 'locks stay safe when PostgreSQL crashes or fails over, with and without PgBouncer',
  needs: { postgres: 'postgresql', psql: 'postgresql', pgbouncer: 'pgbouncer' },
  async run(context) {
    const direct = await runRoute(context, 'direct');
    const pooled = await runRoute(context, 'pooled');
    const broke = direct.control.broke === true && pooled.control.broke === true;
    return {
      ok: direct.ok && pooled.ok && broke,
      results: { ...direct.results, ...pooled.results },
      control: { ...direct.control, ...pooled.control, broke },
    };
  },
};

async function runRoute(context: Context, route: 'direct' | 'pooled'): Promise<Report> {
  const server = await startPostgres();
  await using proxy = await startProxy(server.port);
  const workers = new WorkerPool();
  const world: World = { context, workers, proxy, server, lostInFailovers: new Set() };
  context.cleanup(() => world.server.stop());
  context.cleanup(() => workers.end());
  const bouncer = route === 'pooled' ? await startPgBouncer(proxy, { poolSize: 4 }) : undefined;
  context.cleanup(() => bouncer?.stop());
  const url = bouncer?.url ?? `postgres://postgres@127.0.0.1:${proxy.port}/postgres`;
  await using observer = await connect(url, { log: () => {} });
  const view = observer.view('acked/');
  await workers.start(route, CLIENTS);
  await workers.phase(url, TTL_MS);
  await waitForProgress(world);

  const rounds = context.long ? 8 : 1;
  let wrongEpochs = 0;
  for (let round = 0; round < rounds; round++) {
    // Each of these functions throws if its fault didn't take effect.
    for (const fault of [pauseHolder, killBackend, restartServer, failOver]) {
      const epoch = await query(world, 'select epoch from holdfast.meta');
      await fault(world);
      await waitForProgress(world);
      const isNew = epoch !== (await query(world, 'select epoch from holdfast.meta'));
      if (isNew !== (fault === failOver)) wrongEpochs++;
      context.log(`${route}, ${fault.name}: ${workers.tally.acknowledged.length} records so far`);
    }
  }
  await workers.stop();
  workers.end();

  const { tally, lost } = workers;
  const keys = await readKeys(world);
  await eventually(
    () => view.size === keys.size && [...keys].every((key) => view.get(key)),
    'the view to agree with the database',
  );
  const violations = {
    'tokens repeated': tally.repeatedTokens,
    'stale writes accepted': tally.staleAccepted,
    'updates lost': lost.guarded,
    'records lost otherwise': tally.acknowledged.filter(
      (key) => !keys.has(key) && !world.lostInFailovers.has(key),
    ).length,
    'records written twice': view.entries().filter(({ value }) => value !== '1').length,
    'new epochs missed or needless': wrongEpochs,
    'unexpected errors': tally.errors.slice(0, 3).join(' | ') || 0,
  };
  const results = {
    'faults of each kind': rounds,
    'stale writes rejected': tally.refused,
    'outcomes left unknown': tally.unknown,
    'records acknowledged': tally.acknowledged.length,
    'records lost in failovers': world.lostInFailovers.size,
    ...violations,
  };
  return {
    ok: Object.values(violations).every((count) => count === 0),
    results: Object.fromEntries(
      Object.entries(results).map(([name, value]) => [`${route}: ${name}`, value]),
    ),
    control: { broke: lost.open > 0, [`${route}: updates lost without the guard`]: lost.open },
  };
}

/**
 * Waits for more acknowledged records than could already have been in flight, to prove that the
 * workload is running.
 */
function waitForProgress({ workers: { tally } }: World): Promise<void> {
  const wanted = tally.acknowledged.length + 2 * CLIENTS;
  return eventually(() => tally.acknowledged.length >= wanted, 'the work to go on', PATIENCE_MS);
}

async function query({ server }: World, sql: string): Promise<string> {
  const { code, stdout, stderr } = await server.psql(sql);
  if (code !== 0) throw new Error(stderr);
  return stdout;
}

async function readKeys(world: World): Promise<Set<string>> {
  const keys = await query(world, "select key from holdfast.record where key like 'acked/%'");
  return new Set(keys.split('\n'));
}

async function pauseHolder({ workers }: World): Promise<void> {
  const { refused } = workers.tally;
  workers.pauseHolder(PAUSE_MS);
  await eventually(() => workers.tally.refused > refused, 'a stale write', PATIENCE_MS);
}

/**
 * Kills one PostgreSQL backend process, which makes the server terminate the others and run crash
 * recovery.
 */
async function killBackend(world: World): Promise<void> {
  const checkpointer = "select pid from pg_stat_activity where backend_type = 'checkpointer'";
  const before = await query(world, checkpointer);
  const pid = Number(
    await query(
      world,
      "select pid from pg_stat_activity where query like 'call%' order by query_start desc limit 1",
    ),
  );
  if (!(pid > 0)) throw new Error('no backend serves a client');
  process.kill(pid, 'SIGKILL');
  await eventually(
    async () => !['', before].includes((await world.server.psql(checkpointer)).stdout),
    'the recovery',
    PATIENCE_MS,
  );
}

async function restartServer(world: World): Promise<void> {
  await killServer(world.server);
  world.server = await world.server.restart();
}

async function failOver(world: World): Promise<void> {
  const { context, server: primary, proxy, workers } = world;
  const replicated = workers.tally.acknowledged.length;
  const standby = await startStandby(primary);
  context.cleanup(() => standby.stop());
  await stopReplication(standby);
  await waitForProgress(world);
  await killServer(primary);
  await primary.stop();
  world.server = standby;
  await query(world, 'select pg_promote()');
  const keys = await readKeys(world);
  const lost = workers.tally.acknowledged.slice(replicated).filter((key) => !keys.has(key));
  if (lost.length === 0) throw new Error('the standby did not lag');
  for (const key of lost) world.lostInFailovers.add(key);
  proxy.target = standby.port;
  proxy.cut();
}
