/**
 * Measures the console's initial load time with 10,000 held locks, and how much an open console and
 * its summaries slow down locking. Uses PostgreSQL unless you pass `--backend directory|redis`.
 */

import { startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import type { Context, Experiment, Report } from '../scripts/experiment.ts';
import {
  openBrowser,
  openClient,
  startConsole,
} from '../test/experiments/as-documented/console/browser.ts';
import { withBackend } from '../test/experiments/support/backends.ts';
import { quantile } from '../test/experiments/support/child.ts';
import { PROGRAM } from './console/designs.ts';
import type { Workload } from './support/lock-client.ts';
import { Clients, noteIn } from './support/lock-clients.ts';

const SERVERS = { postgres: startPostgres, redis: startRedis };
const LOCKS = 10_000;
const SCREEN_MS_MAX = 2_000;
const RATE_MIN = 0.95;

export const experiment: Experiment = {
  about: 'measures console load time with 10,000 locks, and the overhead of an open console',
  needs: { chromium: 'chromium', initdb: 'postgresql', 'redis-server': 'redis-server' },
  async run(context) {
    const backend = String(context.options.backend ?? 'postgres');
    // Start the server directly. The fault-injection tests put a proxy in front, which would slow
    // down every cycle.
    await using server = await SERVERS[backend as keyof typeof SERVERS]?.();
    return await withBackend(context, server?.url ?? backend, ({ url }, inner) =>
      measure(inner, url, backend),
    );
  },
};

async function measure(context: Context, url: string, backend: string): Promise<Report> {
  const results: Record<string, number | string> = { backend };
  const note = noteIn(results, context);
  const locks = await openClient(context, url, { ttl: '1m' });
  const address = await startConsole(context, url);
  /**
   * Compares throughput with and without an open console. `roundMs` must be long enough for the
   * client to write a summary and the console to scan the locks.
   */
  const compare = async (
    name: string,
    roundMs: number,
    workload: Workload = {},
  ): Promise<boolean> => {
    const [without, watched] = await new Clients(context, PROGRAM, roundMs).compare([
      { ...workload, clients: 4, design: 'unwatched', url },
      { ...workload, clients: 4, design: 'watched', url: `${url} ${address}` },
    ]);
    note(`${name}: without console and summaries, cycles/s`, without!.perSecond);
    return (
      note(`${name}: with ÷ without (≥ ${RATE_MIN})`, watched!.perSecond / without!.perSecond) >=
      RATE_MIN
    );
  };
  const met = [
    await compare('4×1', 3_000),
    await compare('one lock', 3_000, { isContended: true, holdMs: 1 }),
  ];
  await Promise.all(Array.from({ length: LOCKS }, (_, at) => locks.acquire(`seats/${at}`)));
  met.push(await compare('4×1 with 10,000 locks', 11_000));
  met.push(
    note(`first screen, ms (≤ ${SCREEN_MS_MAX})`, await timeFirstScreen(context, url)) <=
      SCREEN_MS_MAX,
  );
  return { ok: true, meetsTargets: met.every(Boolean), results, control: {} };
}

async function timeFirstScreen(context: Context, url: string): Promise<number> {
  const page = await openBrowser(context);
  const timesMs: number[] = [];
  while (timesMs.length < 3) {
    // Start a new console each time, so that it can't reuse an earlier scan of the locks.
    const address = await startConsole(context, url);
    const beganMs = performance.now();
    await page.goto(address);
    await page.getByRole('link', { name: '10,000 Locks held' }).waitFor();
    timesMs.push(performance.now() - beganMs);
  }
  return quantile(timesMs, 0.5);
}
