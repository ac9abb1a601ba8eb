/**
 * Distributes 1,000 names across replicas with default settings. The fleet grows from two processes
 * to eight, which are then frozen and killed until two remain. Each name's task writes to Redis
 * twice a second without checking its signal first.
 *
 * The guard must reject every stale write, and no name may go more than two TTLs without a write.
 * As a control, each task also writes to a second, unguarded list. That list must contain stale
 * writes from frozen replicas, and none from the others.
 *
 * Select a backend with `--backend`. A long run has three rounds.
 */
import type { ChildProcess } from 'node:child_process';
import { setTimeout as pause } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { startRedis } from '#support/servers/redis.ts';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import { TTL_MS_DEFAULT } from '../../../packages/holdfast/src/client/session/sessions.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { withBackend } from '../support/backends.ts';
import { startChild } from '../support/child.ts';
import { NAMES, WRITE_EVERY_MS, Writes } from './distribution/writes.ts';

const BACKENDS = ['directory', 'postgres', 'redis', 'etcd'];
const REPLICA = new URL('./distribution/replica.ts', import.meta.url);
const QUIET_MS = 3 * WRITE_EVERY_MS;

export const experiment: Experiment = {
  about: 'distributed tasks stay balanced, fenced, and running as replicas join, crash, and freeze',
  needs: { initdb: 'postgresql', 'redis-server': 'redis-server', etcd: 'etcd-server' },
  async run(context) {
    const { backend: chosen } = context.options;
    const results: Record<string, number> = {};
    const control: Record<string, number> = {};
    let [ok, meetsTargets, broke] = [true, true, true];
    for (const backend of typeof chosen === 'string' ? [chosen] : BACKENDS) {
      context.log(backend);
      const { unguardedStale, ...seen } = await withBackend(context, backend, ({ url }, inner) =>
        measure(inner, url),
      );
      for (const [what, value] of Object.entries(seen))
        results[`${backend}: ${what}`] = Number(value.toFixed(3));
      control[`${backend}: staleWrites`] = unguardedStale;
      ok &&= seen.staleWrites === 0 && seen.refusedWrites > 0 && seen.overlapsWithoutFreeze === 0;
      ok &&= seen.longestGapMs <= 2 * TTL_MS_DEFAULT;
      meetsTargets &&= seen.mostMovesPerShare <= 1.5 && seen.largestToSmallestShare <= 1.2;
      broke &&= unguardedStale > 0;
    }
    return { ok: ok && broke, meetsTargets, results, control: { broke, ...control } };
  },
};

async function measure(context: Context, backendUrl: string) {
  const resource = await startRedis();
  context.cleanup(() => resource.stop());
  const redis = new Redis(resource.url);
  context.cleanup(() => redis.disconnect());
  const fleet = new Fleet(context, redis, [backendUrl, resource.url]);
  const random = seededRandom(context.seed);
  await Promise.all([fleet.start(), fleet.start()]);
  await fleet.settle('start');
  for (let round = 0; round < (context.long ? 3 : 1); round++) {
    while (fleet.live.length < 8) await fleet.join();
    // On the directory backend, this also freezes the store's owner in the first round, because
    // it's one of the two oldest replicas.
    await fleet.freeze(fleet.live.slice(0, 2));
    fleet.kill(random.pick(fleet.live));
    await fleet.start();
    await fleet.settle('kill during a join');
    while (fleet.live.length > 3) fleet.kill(random.pick(fleet.live));
    await fleet.settle('five kills');
    fleet.kill(random.pick(fleet.live));
    await fleet.freeze([random.pick(fleet.live)]);
  }
  const unguarded = new Writes();
  await unguarded.read(redis, 'unguarded');
  return {
    writes: fleet.writes.count,
    staleWrites: fleet.writes.stale.length,
    refusedWrites: Number(await redis.get('refused')),
    overlapsWithoutFreeze: unguarded.stale.filter(({ pid }) => !fleet.frozenPids.has(pid)).length,
    longestGapMs: fleet.writes.longestGapMs,
    mostMovesPerShare: Math.max(...fleet.movesPerShare),
    largestToSmallestShare: Math.max(...fleet.shareRatios),
    unguardedStale: unguarded.stale.length,
  };
}

class Fleet {
  /** The replicas that are neither killed nor frozen. */
  live: ChildProcess[] = [];
  readonly frozenPids = new Set<number>();
  readonly writes = new Writes();
  readonly movesPerShare: number[] = [];
  readonly shareRatios: number[] = [];
  readonly #context: Context;
  readonly #redis: Redis;
  readonly #urls: readonly string[];

  constructor(context: Context, redis: Redis, urls: readonly string[]) {
    this.#context = context;
    this.#redis = redis;
    this.#urls = urls;
  }

  async start(): Promise<void> {
    const [child] = await startChild(this.#context, REPLICA, this.#urls);
    this.live.push(child);
  }

  async join(): Promise<void> {
    const { starts } = this.writes;
    await this.start();
    const shares = await this.settle('join');
    this.movesPerShare.push((this.writes.starts - starts) / shares.at(-1)!);
  }

  kill(child: ChildProcess): void {
    this.#remove(child.removeAllListeners('exit'), 'SIGKILL');
  }

  /** Pauses replicas until the others have taken over every name, and then resumes them. */
  async freeze(children: readonly ChildProcess[]): Promise<void> {
    for (const child of children) {
      this.frozenPids.add(child.pid!);
      this.#remove(child, 'SIGSTOP');
    }
    await this.settle('freeze');
    for (const child of children) child.kill('SIGCONT');
    this.live.push(...children);
    await this.settle('thaw');
  }

  /**
   * Waits until every name is being written by a live replica, every replica has some names, and no
   * name is moving. Returns how many names each replica has.
   */
  async settle(event: string): Promise<number[]> {
    const { writes } = this;
    const beganMs = Date.now();
    while (Date.now() < beganMs + 6 * TTL_MS_DEFAULT) {
      await pause(WRITE_EVERY_MS / 2);
      await writes.read(this.#redis, 'guarded');
      const quietMs = Math.max(beganMs, writes.lastStartMs) + QUIET_MS;
      const fresh = [...writes.latest.values()].filter(({ atMs }) => atMs > quietMs);
      const shares = this.live.map(({ pid }) => fresh.filter((write) => write.pid === pid).length);
      if (fresh.length < NAMES.length || shares.includes(0)) continue;
      this.shareRatios.push(Math.max(...shares) / Math.min(...shares));
      this.#context.log(`  ${event}: ${shares.join(' ')} after ${writes.lastStartMs - beganMs} ms`);
      return shares;
    }
    throw new Error(`the names have not settled within six TTLs after: ${event}`);
  }

  #remove(child: ChildProcess, signal: NodeJS.Signals): void {
    child.kill(signal);
    this.live = this.live.filter((other) => other !== child);
  }
}
