/**
 * Compares Holdfast's Redis locks with redlock and redis-semaphore, with persistence turned off.
 * Each client is a separate process, so `1×64` means one process that uses 64 locks at a time.
 */

import { startRedis, startReplica } from '#support/servers/redis.ts';
import type { Experiment } from '../scripts/experiment.ts';
import { type Design, PROGRAM } from './redis/designs.ts';
import type { Workload } from './support/lock-client.ts';
import { Clients, noteIn } from './support/lock-clients.ts';
import { readVersion } from './support/versions.ts';

interface Row extends Workload {
  readonly clients: number;
}

const ROWS: Readonly<Record<string, Row>> = {
  '1×64': { clients: 1, atOnce: 64 },
  '1×1': { clients: 1 },
  '8×1': { clients: 8 },
  'one lock': { clients: 16, isContended: true, holdMs: 1, pauseMs: 5 },
};
const DESIGNS: readonly Design[] = ['holdfast', 'redlock', 'redis-semaphore', 'holdfast/redlock'];
const ROUND_MS = 1_300;

export const experiment: Experiment = {
  about:
    'compares locks with redlock and redis-semaphore, and measures the cost of waiting for a replica',
  needs: { 'redis-server': 'redis-server' },
  async run(context) {
    await using server = await startRedis();
    await using primary = await startRedis();
    await using replica = await startReplica(primary);
    // Replicate directly from the primary, because the test helper's proxy would add latency.
    await replica.command('REPLICAOF', '127.0.0.1', primary.port);
    await replica.catchUp();
    const clients = new Clients(context, PROGRAM, ROUND_MS);
    const results: Record<string, number | string> = {
      Redis: /redis_version:(\S+)/.exec(String(await server.command('INFO', 'server')))![1]!,
      ioredis: readVersion('ioredis'),
      redlock: readVersion('redlock5'),
      'redis-semaphore': readVersion('redis-semaphore'),
    };
    const note = noteIn(results, context);

    for (const [name, row] of Object.entries(ROWS)) {
      const designs = [...DESIGNS];
      // Only compare redlock's retry delays under contention, because it never retries otherwise.
      if (row.isContended) designs.push('redlock, 5 ms');
      const figures = await clients.compare([
        ...designs.map((design) => ({ ...row, design, url: server.url })),
        { ...row, design: 'holdfast', url: `${primary.url}?replicas=1` },
      ]);
      for (const [at, side] of [...designs, 'replicas: 1'].entries()) {
        note(`${name}: ${side}, cycles/s`, figures[at]!.perSecond);
        if (row.isContended) note(`${name}: ${side}, p99 wait, ms`, figures[at]!.waitMs);
      }
      const [ours, redlock, replicated] = [figures[0]!, figures[1]!, figures.at(-1)!];
      note(`${name}: replicas: 1 ÷ no replica`, replicated.perSecond / ours.perSecond);
      for (const [at, design] of DESIGNS.entries()) {
        if (design.startsWith('holdfast'))
          note(`${name}: ${design} ÷ redlock`, figures[at]!.perSecond / redlock.perSecond);
      }
      if (row.isContended) note(`${name}: p99 wait ÷ redlock`, ours.waitMs / redlock.waitMs);
    }
    await clients.compareQueues(server.url, note);
    return { ok: true, results, control: {} };
  },
};
