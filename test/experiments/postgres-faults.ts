/**
 * Kills PostgreSQL while it serves as authority, and uses it through a pooler in transaction mode.
 *
 * Eight client processes take one lock. Each holder writes a register that keeps the highest token,
 * and puts a key into the engine. Holders are stopped past their lease; backends and the whole
 * server are killed. Requirements: no stale write is accepted, no update is lost, every
 * acknowledged key exists and was applied once, and each watch reports every change exactly once
 * and in order.
 *
 * The control is a second register on the same schedule that accepts every write.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import type { Context, Experiment, Results } from '../../scripts/experiment.ts';
import { text, utf8 } from '../../src/base/bytes.ts';
import { open } from '../../src/engine/postgres/open.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { prefixRange } from '../../src/kv/model/range.ts';
import { type Postgres, startPgBouncer, startPostgres } from '../support/servers/postgres.ts';
import { Consumer } from './postgres/consumer.ts';
import { WorkerPool } from './postgres/worker-pool.ts';

const CLIENTS = 8;
const TTL_MS = 1_500;
const PAUSE_MS = 3_000;

export const experiment: Experiment = {
  about: 'PostgreSQL killed under load, and 8 processes through PgBouncer in transaction mode',
  needs: { postgres: 'postgresql-15', psql: 'postgresql-15', pgbouncer: 'pgbouncer' },
  async run(context) {
    const kills = context.long ? 20 : 3;
    const pooledMs = context.long ? 60_000 : 6_000;
    let server = await startPostgres();
    context.cleanup(() => server.stop());
    const bouncer = await startPgBouncer(server, { poolSize: 4 });
    context.cleanup(() => bouncer.stop());
    const killed = new WorkerPool();
    const pooled = new WorkerPool();
    context.cleanup(() => killed.end());
    context.cleanup(() => pooled.end());

    const first = await round(context, server, 'killed', killed, server.url, true, async () => {
      for (let i = 1; i <= kills; i++) {
        if (i % 3 === 1) killed.pauseHolder(PAUSE_MS);
        await waitForProgress(killed);
        if (i % 2 === 0) await killBackend(server);
        else server = await killServer(server);
        context.log(`kill ${i}: ${killed.tally.acknowledged.length} acknowledged so far`);
      }
      await pause(PAUSE_MS);
    });
    const second = await round(context, server, 'pooled', pooled, bouncer.url, false, async () => {
      for (let passed = 0; passed < pooledMs; passed += PAUSE_MS) {
        pooled.pauseHolder(PAUSE_MS);
        await pause(PAUSE_MS);
      }
    });
    const openLost = killed.lost.open + pooled.lost.open;
    return {
      ok: first.ok && second.ok && openLost > 0,
      results: { kills, ...first.results, ...second.results },
      control: { broke: openLost > 0, 'updates lost without the guard': openLost },
    };
  },
};

/** Waits until the clients make progress again, so that every kill hits them while they work. */
async function waitForProgress(workers: WorkerPool): Promise<void> {
  const wanted = workers.tally.acknowledged.length + 6;
  await pause(300);
  for (let i = 0; i < 100 && workers.tally.acknowledged.length < wanted; i++) await pause(50);
}

interface Outcome {
  readonly ok: boolean;
  readonly results: Results;
}

async function round(
  context: Context,
  server: Postgres,
  label: string,
  workers: WorkerPool,
  url: string,
  direct: boolean,
  faults: () => Promise<void>,
): Promise<Outcome> {
  await workers.start(label, CLIENTS);
  const observers = await observe(context, [
    ['notified', server.url, true],
    ['polling', url, false],
  ]);
  await workers.phase(url, direct, TTL_MS);
  await faults();
  await workers.stop();
  workers.end();
  return await verify(label, server, workers, observers);
}

interface Observer {
  readonly name: string;
  readonly engine: Kv;
  readonly consumer: Consumer;
  readonly from: number;
}

async function observe(
  context: Context,
  connections: readonly (readonly [string, string, boolean])[],
): Promise<readonly Observer[]> {
  const observers: Observer[] = [];
  for (const [name, url, direct] of connections) {
    const engine = await open(url, { direct, connections: 2, retainRevisions: 0 });
    context.cleanup(() => engine.close());
    const from = (await engine.status()).header.revision + 1;
    observers.push({ name, engine, from, consumer: new Consumer(engine, from) });
  }
  return observers;
}

/**
 * Compares the acknowledged keys and the events of the watches with the contents of the database.
 */
async function verify(
  label: string,
  server: Pick<Postgres, 'psql'>,
  workers: WorkerPool,
  observers: readonly Observer[],
): Promise<Outcome> {
  const { tally, lost } = workers;
  const { engine } = observers[0]!;
  const { kvs, header } = await engine.range(prefixRange(utf8('acked/')));
  const versions = new Map(kvs.map((kv) => [text(kv.key), kv.version]));
  const missing = tally.acknowledged.filter((key) => !versions.has(key)).length;
  const duplicates = [...versions.values()].filter((version) => version !== 1).length;
  let faultyWatches = 0;
  for (const { consumer, from } of observers) {
    for (let i = 0; i < 200 && consumer.revision < header.revision; i++) await pause(50);
    const expected = await readHistory(server, from);
    const upTo = (line: string): boolean => Number(line.split(' ')[0]) <= header.revision;
    const reported = consumer.events.filter(upTo);
    if (reported.join('\n') !== expected.filter(upTo).join('\n')) faultyWatches++;
    await consumer.stop();
  }
  const ok =
    tally.staleAccepted === 0 &&
    lost.guarded === 0 &&
    missing === 0 &&
    duplicates === 0 &&
    faultyWatches === 0 &&
    tally.errors.length === 0 &&
    tally.pauses > 0 &&
    tally.acknowledged.length > 0;
  const named = (name: string): string => `${label}: ${name}`;
  return {
    ok,
    results: {
      [named('writes accepted')]: tally.accepted,
      [named('stale writes refused')]: tally.refused,
      [named('stale writes accepted')]: tally.staleAccepted,
      [named('updates lost')]: lost.guarded,
      [named('holders stopped past their lease')]: tally.pauses,
      [named('keys acknowledged')]: tally.acknowledged.length,
      [named('acknowledged keys lost')]: missing,
      [named('keys applied twice')]: duplicates,
      [named('outcomes left unknown')]: tally.unknown,
      [named('events per watch')]: observers[0]!.consumer.events.length,
      [named('watches with missing, duplicate or reordered events')]: faultyWatches,
      [named('unexpected errors')]: tally.errors.slice(0, 3).join(' | ') || 0,
    },
  };
}

/** Reads every change from a revision on from the tables of the engine. */
async function readHistory(
  server: Pick<Postgres, 'psql'>,
  from: number,
): Promise<readonly string[]> {
  const { stdout } = await server.psql(
    "select revision || case when deleted then ' delete ' else ' put ' end || " +
      `convert_from(key, 'UTF8') from holdfast.log where revision >= ${from} ` +
      'order by revision, sub',
  );
  return stdout.split('\n').filter((line) => line.length > 0);
}

/** Kills one backend with SIGKILL. The server then ends all others and recovers. */
async function killBackend(server: Postgres): Promise<void> {
  const { stdout } = await server.psql(
    "select pid from pg_stat_activity where backend_type = 'client backend' " +
      'and pid <> pg_backend_pid() limit 1',
  );
  const pid = Number(stdout);
  if (pid > 0) process.kill(pid, 'SIGKILL');
}

/** Kills the server with all its processes and restarts it on the same files. */
async function killServer(server: Postgres): Promise<Postgres> {
  const children = childrenOf(server.pid);
  await server.kill();
  for (const pid of children) {
    try {
      process.kill(pid, 'SIGKILL');
    } catch {
      // The process has ended with its parent.
    }
  }
  return await server.restart();
}

function childrenOf(parent: number): number[] {
  return readdirSync('/proc')
    .filter((name) => /^[0-9]+$/.test(name))
    .filter((name) => {
      try {
        const stat = readFileSync(`/proc/${name}/stat`, 'utf8');
        return Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[1]) === parent;
      } catch {
        return false;
      }
    })
    .map(Number);
}
