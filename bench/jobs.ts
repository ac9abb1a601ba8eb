/**
 * Compares job throughput with pg-boss and Graphile Worker over loopback. A queue is *fenced* if it
 * marks the job as completed in the handler's transaction, so a worker that froze can't commit the
 * job a second time.
 */
import { execFile } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { type Postgres, startPostgres } from '#support/servers/postgres.ts';
import type { Context, Experiment } from '../scripts/experiment.ts';
import { quantile } from '../test/experiments/support/child.ts';
import { installProgram } from '../test/experiments/support/conda.ts';
import { noteIn } from './support/lock-clients.ts';

const run = promisify(execFile);

const JOBS = 3_000;
const PACKAGES = ['pg', 'pg-boss', 'graphile-worker'];
const OURS = 'Holdfast (fenced)';
const CROWDED = 'Holdfast with 1,000,000 finished and 100,000 waiting jobs';
const KEYS = 'Holdfast with 100 ordering keys';
const BACKLOG = `${KEYS}, plus a backlog of 100,000 jobs on one key and 100,000 delayed jobs`;
const BURST = `${KEYS}, right after a burst of 100,000 jobs on one key`;
const KEYS_RATIO_MIN = 0.4;
const PICKUP_RATIO_MAX = 3;
const CROWDED_RATIO_MIN = 0.8;
const HEAP_RATIO_MAX = 1.1;
const PEERS = [
  { title: 'pg-boss with transactions (fenced)', side: 'boss', ratioMin: 2.5 },
  { title: 'pg-boss in batches (unfenced)', side: 'boss-batches', ratioMin: 0 },
  { title: 'Graphile Worker in batches (unfenced)', side: 'graphile', ratioMin: 0.36 },
];

const PICKUPS = [
  { title: 'Holdfast', side: 'holdfast', mode: 'pickup' },
  { title: 'Graphile Worker', side: 'graphile', mode: 'pickup' },
];
const RATES = [
  ...PEERS.map(({ title, side }) => ({ title, side, mode: 'plain' })),
  { title: OURS, side: 'holdfast', mode: 'plain' },
  { title: KEYS, side: 'holdfast', mode: 'keys' },
  { title: BACKLOG, side: 'holdfast', mode: 'backlog' },
  { title: BURST, side: 'holdfast', mode: 'burst' },
  { title: CROWDED, side: 'holdfast', mode: 'crowded' },
];

type Figures = Record<'perSecond' | 'heapMb' | 'repeated' | 'pickupMs', number>;
type Round = Record<string, Figures>;

export const experiment: Experiment = {
  about: `compares ${JOBS.toLocaleString('en-US')} jobs, 16 at a time, with pg-boss and Graphile Worker on Node.js 24`,
  needs: { postgres: 'postgresql' },
  async run(context) {
    const results: Record<string, number | string> = await install(context.scratch);
    const note = noteIn(results, context);
    const server = await startPostgres();
    context.cleanup(() => server.stop());
    results.PostgreSQL = (await server.psql('show server_version')).stdout.trim();
    const rounds: Round[] = [];
    while (rounds.length < (context.options.quick ? 1 : 3))
      rounds.push(await runRound(context, server));

    const median = (read: (round: Round) => number) => quantile(rounds.map(read), 0.5);
    const ratio = (a: string, b: string) =>
      median((round) => round[a]!.perSecond / round[b]!.perSecond);
    for (const { title } of RATES)
      note(
        `${title}: jobs/s`,
        median((round) => round[title]!.perSecond),
      );
    const met = PEERS.map(
      ({ title, ratioMin }) =>
        note(`÷ ${title}${ratioMin ? ` (≥ ${ratioMin})` : ''}`, ratio(OURS, title)) >= ratioMin,
    );
    met.push(
      note(
        `with 1,100,000 existing jobs ÷ empty queue (≥ ${CROWDED_RATIO_MIN})`,
        ratio(CROWDED, OURS),
      ) >= CROWDED_RATIO_MIN,
    );
    met.push(
      note(`100 keys ÷ no key (≥ ${KEYS_RATIO_MIN})`, ratio(KEYS, OURS)) >= KEYS_RATIO_MIN,
      note(`100 keys with a backlog ÷ 100 keys (≥ ${CROWDED_RATIO_MIN})`, ratio(BACKLOG, KEYS)) >=
        CROWDED_RATIO_MIN,
    );
    note('100 keys after a burst ÷ 100 keys', ratio(BURST, KEYS));
    for (const { title } of PICKUPS)
      note(
        `${title}: median pickup, ms`,
        median((round) => round[title]!.pickupMs),
      );
    const pickupRatio = median(
      (round) => round.Holdfast!.pickupMs / round['Graphile Worker']!.pickupMs,
    );
    met.push(
      note(`pickup ÷ Graphile Worker (≤ ${PICKUP_RATIO_MAX})`, pickupRatio) <= PICKUP_RATIO_MAX,
    );
    const [heap, crowdedHeap] = [OURS, CROWDED].map((title) =>
      note(
        `${title}: heap, MB`,
        median((round) => round[title]!.heapMb),
      ),
    );
    met.push(crowdedHeap! <= HEAP_RATIO_MAX * heap!);
    const ok = rounds.every((round) => RATES.every(({ title }) => round[title]!.repeated === 0));
    return { ok, meetsTargets: met.every(Boolean), results, control: {} };
  },
};

/** Installs the built library and the newest peers. Returns their versions. */
async function install(project: string): Promise<Record<string, string>> {
  const { pack } = await import(resolve('scripts/packed.mjs'));
  writeFileSync(join(project, 'package.json'), '{}');
  cpSync('bench/jobs/side.mjs', join(project, 'side.mjs'));
  await run(
    'npm',
    ['install', '--silent', await pack(), ...PACKAGES.map((name) => `${name}@latest`)],
    { cwd: project },
  );
  const readVersion = (name: string) =>
    JSON.parse(readFileSync(join(project, 'node_modules', name, 'package.json'), 'utf8')).version;
  return Object.fromEntries(PACKAGES.map((name) => [name, readVersion(name)]));
}

/** Each side gets a new process and a new database. */
async function runRound({ scratch, log }: Context, server: Postgres): Promise<Round> {
  const node = installProgram(resolve('.cache/runtimes'), 'nodejs=24', 'node');
  const url = server.url.replace(/postgres$/, 'jobs');
  const round: Round = {};
  for (const { title, side, mode } of [...RATES, ...PICKUPS]) {
    await server.psql('create database jobs');
    const args = ['--expose-gc', 'side.mjs', side, url, String(JOBS), mode];
    const { stdout } = await run(node, args, { cwd: scratch, timeout: 300_000 });
    round[title] = JSON.parse(stdout);
    log(`  ${title}: ${stdout.trim()}`);
    await server.psql('drop database jobs with (force)');
  }
  return round;
}
