/**
 * Compares job throughput with pg-boss, Graphile Worker, and BullMQ over loopback. A queue is
 * *fenced* if it marks the job as completed in the handler's transaction, so a worker that froze
 * can't commit the job a second time.
 *
 * - `--rows PATTERN` only runs the rows whose titles match, and reports the ratios among them.
 * - `--jobs COUNT` sets how many jobs are timed.
 * - `--library TARBALL` measures another build of Holdfast, such as one from `npm run pack`.
 * - `--quick` runs one round instead of three.
 */
import { execFile } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { type Postgres, startPostgres } from '#support/servers/postgres.ts';
import { type Redis, startRedis } from '#support/servers/redis.ts';
import type { Context, Experiment } from '../scripts/experiment.ts';
import { quantile } from '../test/experiments/support/child.ts';
import { noteIn } from './support/lock-clients.ts';

const run = promisify(execFile);

type Figures = Record<'perSecond' | 'heapMb' | 'repeated' | 'pickupMs', number>;
type Round = Record<string, Figures>;

interface Row {
  readonly title: string;
  readonly side: string;
  readonly mode?: string;
}

/** A measurement from the row `of`. If `over` is set, it's divided by that row's measurement. */
interface Metric {
  readonly name: string;
  readonly figure: keyof Figures;
  readonly of: string;
  readonly over?: string;
  readonly min?: number;
  readonly max?: number;
}

const JOBS = 3_000;
const PACKAGES = ['pg', 'pg-boss', 'graphile-worker', 'bullmq', 'ioredis'];

const BOSS = 'pg-boss with transactions (fenced)';
const BOSS_BATCHES = 'pg-boss in batches (unfenced)';
const GRAPHILE_BATCHES = 'Graphile Worker in batches (unfenced)';
const GRAPHILE = 'Graphile Worker with its defaults (unfenced)';
const UNFENCED = 'Holdfast (unfenced)';
const BULL_REDIS = 'BullMQ on Redis without persistence (unfenced)';
const BULL_POSTGRES = 'BullMQ on PostgreSQL (unfenced)';
const OURS = 'Holdfast (fenced)';
const CROWDED = 'Holdfast with 1,000,000 finished and 100,000 waiting jobs';
const KEYS = 'Holdfast with 100 ordering keys';
const BACKLOG = `${KEYS}, plus a backlog of 100,000 jobs on one key and 100,000 delayed jobs`;
const BURST = `${KEYS}, right after a burst of 100,000 jobs on one key`;
const PICKUP = 'Holdfast: median pickup';
const GRAPHILE_PICKUP = 'Graphile Worker: median pickup';
const TRANSACTION_PICKUP = "Holdfast: median pickup from the caller's transaction";

const RATES: readonly Row[] = [
  { title: BOSS, side: 'boss' },
  { title: BOSS_BATCHES, side: 'boss-batches' },
  { title: GRAPHILE_BATCHES, side: 'graphile-batches' },
  { title: GRAPHILE, side: 'graphile' },
  { title: UNFENCED, side: 'holdfast-unfenced' },
  { title: BULL_REDIS, side: 'bull-redis' },
  { title: BULL_POSTGRES, side: 'bull-postgres' },
  { title: OURS, side: 'holdfast' },
  { title: KEYS, side: 'holdfast', mode: 'keys' },
  { title: BACKLOG, side: 'holdfast', mode: 'backlog' },
  { title: BURST, side: 'holdfast', mode: 'burst' },
  { title: CROWDED, side: 'holdfast', mode: 'crowded' },
];
const PICKUPS: readonly Row[] = [
  { title: PICKUP, side: 'holdfast', mode: 'pickup' },
  { title: GRAPHILE_PICKUP, side: 'graphile', mode: 'pickup' },
  { title: TRANSACTION_PICKUP, side: 'holdfast', mode: 'pickup-in-transaction' },
];

const THROUGHPUTS: readonly Omit<Metric, 'figure'>[] = [
  ...RATES.map(({ title }) => ({ name: `${title}: jobs/s`, of: title })),
  { name: `÷ ${BOSS}`, of: OURS, over: BOSS, min: 1.9 },
  { name: `÷ ${BOSS_BATCHES}`, of: OURS, over: BOSS_BATCHES },
  { name: `÷ ${GRAPHILE_BATCHES}`, of: OURS, over: GRAPHILE_BATCHES, min: 0.29 },
  { name: `÷ ${BULL_POSTGRES}`, of: OURS, over: BULL_POSTGRES, min: 0.96 },
  { name: `÷ ${BULL_REDIS}`, of: OURS, over: BULL_REDIS },
  { name: `unfenced ÷ ${GRAPHILE}`, of: UNFENCED, over: GRAPHILE, min: 0.96 },
  { name: 'with 1,100,000 existing jobs ÷ empty queue', of: CROWDED, over: OURS, min: 0.8 },
  { name: '100 keys ÷ no key', of: KEYS, over: OURS, min: 0.4 },
  { name: '100 keys with a backlog ÷ 100 keys', of: BACKLOG, over: KEYS, min: 0.8 },
  { name: '100 keys after a burst ÷ 100 keys', of: BURST, over: KEYS },
];
const LATENCIES: readonly Omit<Metric, 'figure'>[] = [
  { name: `${PICKUP}, ms`, of: PICKUP },
  { name: `${GRAPHILE_PICKUP}, ms`, of: GRAPHILE_PICKUP },
  { name: 'pickup ÷ Graphile Worker', of: PICKUP, over: GRAPHILE_PICKUP, max: 3 },
  { name: `${TRANSACTION_PICKUP}, ms`, of: TRANSACTION_PICKUP, max: 50 },
];
const HEAPS: readonly Omit<Metric, 'figure'>[] = [
  { name: `${OURS}: heap, MB`, of: OURS },
  { name: `${CROWDED}: heap, MB`, of: CROWDED },
  { name: 'heap with 1,100,000 existing jobs ÷ empty queue', of: CROWDED, over: OURS, max: 1.1 },
];
const METRICS: readonly Metric[] = [
  ...THROUGHPUTS.map((metric) => ({ ...metric, figure: 'perSecond' as const })),
  ...LATENCIES.map((metric) => ({ ...metric, figure: 'pickupMs' as const })),
  ...HEAPS.map((metric) => ({ ...metric, figure: 'heapMb' as const })),
];

export const experiment: Experiment = {
  about: `compares ${JOBS.toLocaleString('en-US')} jobs, 16 at a time, with pg-boss, Graphile Worker, and BullMQ`,
  needs: { postgres: 'postgresql', 'redis-server': 'redis-server' },
  async run(context) {
    const rows = selectRows(context);
    const results: Record<string, number | string> = await install(context);
    const postgres = await startPostgres();
    context.cleanup(() => postgres.stop());
    const redis = await startRedis();
    context.cleanup(() => redis.stop());
    results.PostgreSQL = (await postgres.psql('show server_version')).stdout.trim();
    results.Redis = /redis_version:(\S+)/.exec(String(await redis.command('INFO')))![1]!;
    const rounds: Round[] = [];
    while (rounds.length < (context.options.quick ? 1 : 3))
      rounds.push(await runRound(context, rows, { postgres, redis }));

    const note = noteIn(results, context);
    const met = METRICS.filter(({ of, over = of }) => of in rounds[0]! && over in rounds[0]!).map(
      (metric) => meetsTarget(metric, note(describe(metric), findMedian(metric, rounds))),
    );
    const ok = rounds.flatMap(Object.values).every(({ repeated }) => !repeated);
    return { ok, meetsTargets: met.every(Boolean), results, control: {} };
  },
};

function selectRows({ options }: Context): Row[] {
  if (options.save && (options.rows || options.jobs || options.library))
    throw new Error(
      "--save needs the standard run, so it can't take --rows, --jobs, or --library.",
    );
  const pattern = new RegExp(String(options.rows ?? ''));
  const rows = [...RATES, ...PICKUPS].filter(({ title }) => pattern.test(title));
  if (rows.length === 0) throw new Error(`No row has a title that matches ${pattern}.`);
  return rows;
}

function findMedian({ figure, of, over }: Metric, rounds: readonly Round[]): number {
  const values = rounds.map((round) => round[of]![figure] / (over ? round[over]![figure] : 1));
  return quantile(values, 0.5);
}

function describe({ name, min, max }: Metric): string {
  if (min) return `${name} (≥ ${min})`;
  return max ? `${name} (≤ ${max})` : name;
}

function meetsTarget({ min = 0, max = Infinity }: Metric, value: number): boolean {
  return value >= min && value <= max;
}

/**
 * Installs Holdfast and the latest competing libraries in a scratch project. Returns their
 * versions.
 */
async function install({ scratch: project, options }: Context): Promise<Record<string, string>> {
  const { pack } = await import(resolve('scripts/packed.mjs'));
  const library = options.library ? resolve(String(options.library)) : await pack();
  writeFileSync(join(project, 'package.json'), '{}');
  cpSync('bench/jobs/side.mjs', join(project, 'side.mjs'));
  await run('npm', ['install', '--silent', library, ...PACKAGES.map((name) => `${name}@latest`)], {
    cwd: project,
  });
  const readVersion = (name: string) =>
    JSON.parse(readFileSync(join(project, 'node_modules', name, 'package.json'), 'utf8')).version;
  return Object.fromEntries(PACKAGES.map((name) => [name, readVersion(name)]));
}

/** Runs each row once, in a new process with a new database. */
async function runRound(
  { scratch, log, options }: Context,
  rows: readonly Row[],
  { postgres, redis }: { postgres: Postgres; redis: Redis },
): Promise<Round> {
  const url = postgres.url.replace(/postgres$/, 'jobs');
  const jobs = String(options.jobs ?? JOBS);
  const round: Round = {};
  for (const { title, side, mode = 'plain' } of rows) {
    await postgres.psql('create database jobs');
    const args = ['--expose-gc', 'side.mjs', side, url, jobs, mode, redis.url];
    const { stdout } = await run(process.execPath, args, { cwd: scratch, timeout: 300_000 });
    round[title] = JSON.parse(stdout);
    log(`  ${title}: ${stdout.trim()}`);
    await postgres.psql('drop database jobs with (force)');
    await redis.command('FLUSHALL');
  }
  return round;
}
