/**
 * Measures durable lock cycles (acquire and release) on the directory backend. The baseline is
 * redlock on a single Redis that syncs every write. Also measures handoff time in long queues, and
 * a program that acquires one lock and exits.
 */

import { type ChildProcess, spawn } from 'node:child_process';
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { Redis } from 'ioredis';
import { freePort } from '#support/servers/daemon.ts';
import type { Backend } from '../packages/holdfast/src/backend/contract.ts';
import { DirectoryBackend } from '../packages/holdfast/src/backend/directory/backend.ts';
import { LockClient } from '../packages/holdfast/src/client/client.ts';
import type { Context, Experiment, Report, Results } from '../scripts/experiment.ts';
import { locate } from '../scripts/packages.mjs';
import { WAITERS } from './support/lock-clients.ts';
import { measureOneLock, type OneLock } from './support/one-lock.ts';

const OUTSTANDING = [1, 64, 512];
const HANDOFFS = 80;
const HANDOFF_TURNS = 4;
const TTL_MS = 60_000;
const TURNS = 8;

/** The parts of redlock 4's API that we use. The package doesn't include types. */
interface RedlockLock {
  unlock(): Promise<void>;
}
interface Redlock {
  lock(resource: string, ttl: number): Promise<RedlockLock>;
}

export const experiment: Experiment = {
  about: 'compares the directory backend with redlock on a Redis that syncs every write',
  needs: { 'redis-server': 'redis-server' },
  async run(context: Context): Promise<Report> {
    const ms = context.options.quick === true ? 2_000 : 8_000;
    const backend = await DirectoryBackend.open(join(context.scratch, 'store'));
    context.cleanup(() => backend.close());
    const locks = new LockClient(backend, { ttl: TTL_MS });
    context.cleanup(() => locks.close());
    const redlock = await startRedlock(context);
    const contenders = [
      (name: string) => cycle(locks, name),
      (name: string) => redlockCycle(redlock, name),
    ];
    const results: Record<string, number> = {};
    const control: Record<string, number> = {};
    // Warm up first, so that JIT compilation isn't measured.
    for (const run of contenders) await measure(64, 1_000, run);
    for (const outstanding of OUTSTANDING) {
      const [ours, theirs] = await inTurns(outstanding, ms, contenders);
      record(results, outstanding, ours!);
      record(control, outstanding, theirs!);
      const format = ({ perSecond, medianMs }: Measured): string => `${perSecond} (${medianMs} ms)`;
      context.log(
        `${outstanding} at a time, cycles/s (median): ${format(ours!)}, redlock ${format(theirs!)}`,
      );
    }
    const handoffs = new Map(WAITERS.map((length): [number, number[]] => [length, []]));
    for (let turn = 0; turn < HANDOFF_TURNS; turn++) {
      for (const [length, times] of handoffs)
        times.push(...(await measureHandoffs(backend, length)));
    }
    for (const [length, times] of handoffs) {
      const medianMs = quantile(times, 0.5);
      results[`handoff with ${length} waiters, median ms`] = medianMs;
      context.log(`handoff with ${length} waiters: median ${medianMs} ms`);
    }
    return verdict(
      results,
      control,
      measureOneLock(context.scratch, context.options.quick ? 9 : 31),
    );
  },
};

function verdict(
  results: Results,
  control: Results,
  { oursMs, theirsMs, leftBytes }: OneLock,
): Report {
  const ratio = (name: string): number =>
    Number((Number(results[name]) / Number(control[name])).toFixed(2));
  const of = (length: number): number =>
    Number(results[`handoff with ${length} waiters, median ms`]);
  const ratios = {
    'throughput ÷ redlock, 64 at a time': ratio('cycles/s, 64 at a time'),
    'median latency ÷ redlock, 1 at a time': ratio('median ms, 1 at a time'),
    'handoff time, 1,000 waiters ÷ 8 waiters': Number((of(1_000) / of(8)).toFixed(2)),
  };
  return {
    ok: leftBytes <= 2e6,
    results: {
      ...results,
      ...ratios,
      'acquire one lock and exit, CPU ms beyond Node.js startup': Math.round(oursMs),
      'acquire one lock and exit, CPU time ÷ proper-lockfile 4.1.2': Number(
        (oursMs / theirsMs).toFixed(2),
      ),
      'acquire one lock and exit, bytes left on disk (must be 2 MB or less)': leftBytes,
    },
    control: { what: 'redlock 4.2.0, ioredis, Redis with appendfsync always', ...control },
  };
}

async function cycle(locks: LockClient, name: string): Promise<void> {
  const grant = await locks.acquire(name);
  await grant.release();
}

async function redlockCycle(redlock: Redlock, name: string): Promise<void> {
  const lock = await redlock.lock(name, TTL_MS);
  await lock.unlock();
}

interface Measured {
  readonly perSecond: number;
  readonly medianMs: number;
  readonly p99Ms: number;
}

/** Alternates between the contenders, so that other load on the machine affects them equally. */
async function inTurns(
  outstanding: number,
  ms: number,
  runs: readonly ((name: string) => Promise<void>)[],
): Promise<Measured[]> {
  const samples = runs.map((run) => ({ run, times: [] as number[], ms: 0 }));
  for (let turn = 0; turn < TURNS; turn++) {
    // Each turn starts with a different contender, so that none always runs last.
    for (let at = 0; at < samples.length; at++) {
      const one = samples[(turn + at) % samples.length]!;
      await measure(outstanding, ms / TURNS, one.run, one);
    }
  }
  return samples.map(summarize);
}

interface Samples {
  readonly times: number[];
  ms: number;
}

async function measure(
  outstanding: number,
  ms: number,
  run: (name: string) => Promise<void>,
  samples: Samples = { times: [], ms: 0 },
): Promise<void> {
  const { times } = samples;
  const begun = performance.now();
  const worker = async (_: unknown, index: number): Promise<void> => {
    while (performance.now() - begun < ms) {
      const at = performance.now();
      await run(`bench/${index}`);
      times.push(performance.now() - at);
    }
  };
  await Promise.all(Array.from({ length: outstanding }, worker));
  samples.ms += performance.now() - begun;
}

function summarize({ times, ms }: Samples): Measured {
  return {
    perSecond: Math.round((times.length / ms) * 1_000),
    medianMs: quantile(times, 0.5),
    p99Ms: quantile(times, 0.99),
  };
}

function quantile(times: number[], part: number): number {
  times.sort((a, b) => a - b);
  return Number((times[Math.floor(times.length * part)] ?? 0).toFixed(3));
}

function record(into: Record<string, number>, outstanding: number, measurement: Measured): void {
  into[`cycles/s, ${outstanding} at a time`] = measurement.perSecond;
  into[`median ms, ${outstanding} at a time`] = measurement.medianMs;
  into[`p99 ms, ${outstanding} at a time`] = measurement.p99Ms;
}

/**
 * Measures the time from calling `release` until the next waiter has the lock. The queue is
 * refilled between handoffs, and that isn't timed.
 */
async function measureHandoffs(backend: Backend, length: number): Promise<number[]> {
  const clients = Array.from(
    { length: length + 1 },
    (_, i) => new LockClient(backend, { ttl: TTL_MS * 10, holder: `w${i}` }),
  );
  const times: number[] = [];
  const controllers = new Set<AbortController>();
  const join = async (
    client: LockClient,
  ): Promise<{ readonly grant: Promise<Turn | undefined> }> => {
    const controller = new AbortController();
    controllers.add(controller);
    const grant = client
      .acquire('queue', { signal: controller.signal })
      .then(({ release }): Turn => ({ client, release, atMs: performance.now() }))
      .catch(() => undefined)
      .finally(() => controllers.delete(controller));
    // A session's requests run in order, so once this returns, the request above has joined the
    // queue.
    await client.tryAcquire('queue');
    return { grant };
  };
  const queue: Promise<Turn | undefined>[] = [];
  for (const client of clients) queue.push((await join(client)).grant);
  let holder = await queue.shift();
  while (holder && times.length < HANDOFFS) {
    const releasedAt = performance.now();
    const releasing = holder.release();
    const next: Turn | undefined = await queue.shift();
    if (next) times.push(next.atMs - releasedAt);
    await releasing;
    queue.push((await join(holder.client)).grant);
    holder = next;
  }
  for (const controller of controllers) controller.abort();
  await holder?.release();
  await Promise.all(clients.map((client) => client.close()));
  return times.slice(10);
}

interface Turn {
  readonly client: LockClient;
  readonly release: () => Promise<void>;
  readonly atMs: number;
}

async function startRedlock(context: Context): Promise<Redlock> {
  const port = await freePort();
  const dir = join(context.scratch, 'redis');
  await mkdir(dir);
  const command = locate('redis-server') ?? 'redis-server';
  const server: ChildProcess = spawn(
    command,
    ['--port', String(port), '--bind', '127.0.0.1', '--dir', dir, '--save', ''].concat([
      '--appendonly',
      'yes',
      '--appendfsync',
      'always',
    ]),
    { stdio: 'ignore' },
  );
  const exited = new Promise((resolve) => server.once('exit', resolve));
  context.cleanup(async () => {
    server.kill('SIGKILL');
    await exited;
  });
  const redis = new Redis({ port, host: '127.0.0.1', retryStrategy: () => 50 });
  // Ignore connection errors, because the client keeps retrying until the server is listening.
  redis.on('error', () => {});
  context.cleanup(() => redis.disconnect());
  await redis.ping();
  const name = 'redlock';
  const { default: RedlockClass } = (await import(name)) as {
    default: new (clients: readonly Redis[], settings: object) => Redlock;
  };
  return new RedlockClass([redis], { retryCount: 0 });
}
