/**
 * Compares the rate of jobs with pg-boss and Graphile Worker, on loopback. A side is *fenced* if the job ends in the
 * transaction of its work, so that a worker that was frozen cannot commit it a second time.
 */
import { execFile } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import type { Context, Experiment } from '../scripts/experiment.ts';
import { quantile } from '../test/experiments/support/child.ts';
import { installProgram } from '../test/experiments/support/conda.ts';
import { type Postgres, startPostgres } from '../test/support/servers/postgres.ts';
import { noteIn } from './support/lock-clients.ts';

const run = promisify(execFile);

const JOBS = 3_000;
const PACKAGES = ['pg', 'pg-boss', 'graphile-worker'];
const OURS = 'Holdfast (fenced)';
const CROWDED = 'Holdfast beside 1,000,000 finished and 100,000 waiting jobs';
const CROWDED_RATIO_MIN = 0.8;
const HEAP_RATIO_MAX = 1.1;
const PEERS = [
  { title: 'pg-boss with transactions (fenced)', side: 'boss', ratioMin: 2 },
  { title: 'pg-boss in batches (unfenced)', side: 'boss-batches', ratioMin: 0 },
  { title: 'Graphile Worker in batches (unfenced)', side: 'graphile', ratioMin: 0.35 },
];

type Figures = Record<'perSecond' | 'heapMb' | 'repeated', number>;
type Round = Record<string, Figures>;

export const experiment: Experiment = {
  about: `${JOBS.toLocaleString('en-US')} jobs, 16 at once, against pg-boss and Graphile Worker on Node.js 24`,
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
    for (const title of Object.keys(rounds[0]!))
      note(
        `${title}: jobs/s`,
        median((round) => round[title]!.perSecond),
      );
    const met = PEERS.map(
      ({ title, ratioMin }) =>
        note(`÷ ${title}${ratioMin ? ` (≥ ${ratioMin})` : ''}`, ratio(OURS, title)) >= ratioMin,
    );
    met.push(
      note(`crowded ÷ empty (≥ ${CROWDED_RATIO_MIN})`, ratio(CROWDED, OURS)) >= CROWDED_RATIO_MIN,
    );
    const [heap, crowdedHeap] = [OURS, CROWDED].map((title) =>
      note(
        `${title}: heap, MB`,
        median((round) => round[title]!.heapMb),
      ),
    );
    met.push(crowdedHeap! <= HEAP_RATIO_MAX * heap!);
    const ok = rounds
      .flatMap((round) => Object.values(round))
      .every(({ repeated }) => repeated === 0);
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
  for (const { title, side } of [
    ...PEERS,
    { title: OURS, side: 'holdfast' },
    { title: CROWDED, side: 'holdfast' },
  ]) {
    await server.psql('create database jobs');
    const args = [
      '--expose-gc',
      'side.mjs',
      side,
      url,
      String(JOBS),
      ...(title === CROWDED ? ['crowded'] : []),
    ];
    round[title] = JSON.parse((await run(node, args, { cwd: scratch, timeout: 300_000 })).stdout);
    log(`  ${title}: ${Math.round(round[title]!.perSecond)}`);
    await server.psql('drop database jobs with (force)');
  }
  return round;
}
