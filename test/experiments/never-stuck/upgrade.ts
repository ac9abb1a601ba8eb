/**
 * Upgrades the backend and guard schemas in PostgreSQL while processes are using them, both
 * directly and through PgBouncer.
 *
 * Old processes hold one lock, compete for two others, write through the guard, and run a schedule.
 * New processes then start with an extra migration step in each schema. Calls must keep succeeding,
 * tokens must not decrease, and the old version must still be able to start.
 *
 * Next, a breaking step changes the unit that tokens use. Every process must stop writing and
 * explain what to do, including processes that start later.
 *
 * The control applies that last step without its "Breaking" line, so the processes keep running and
 * their tokens decrease.
 */
import { execFile, fork } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import pg from 'pg';
import type { Release } from '#support/later-release.ts';
import { startPgBouncer, startPostgres } from '#support/servers/postgres.ts';
import { eventually } from '#support/waiting.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import type { Outcome } from './upgrade/worker.ts';

const pathOf = (relative: string): string => fileURLToPath(new URL(relative, import.meta.url));
const FLAGS = [...SOURCE_FLAGS, '--import', pathOf('../../support/later-release.ts')];
/**
 * Matches an error that tells the user to upgrade. The code is `lock-lost` if the backend rejected
 * a renewal.
 */
const ADVICE = /^(unsupported|lock-lost): .*Upgrade the holdfast package/;
const LOOPS = ['lease', 'withLock', 'held'] as const;
const PATIENCE_MS = 40_000;

const FALLEN_TOKENS = `select count(*) from (select token <= lag(token) over (order by id) as fell from seen) s where fell`;
const LOST_UPDATES = 'select count(*) - count(distinct (name, number)) from entry';
const WRITES = 'select (select count(*) from entry) + (select count(*) from run)';
const WRONG_RUNS = `select count(*) from (select due - lag(due) over (order by due) as gap from run) t where gap <> '1 s'`;
const NEW_COLUMNS = `select count(*) from information_schema.columns
  where table_schema like 'holdfast%' and column_name in ('region', 'priority', 'created')`;

/** Everything that one worker process has reported so far. */
type Worker = Outcome[];
type World = Awaited<ReturnType<typeof startWorld>>;

export const experiment: Experiment = {
  about: 'the PostgreSQL schemas can be upgraded while old processes hold locks and run a schedule',
  needs: { postgres: 'postgresql', psql: 'postgresql', pgbouncer: 'pgbouncer' },
  async run(context) {
    const world = await startWorld(context);
    const compatible = await upgradeCompatibly(world);
    const breaking = await upgradeBreaking(world);
    await world.stop();
    const control = await upgradeUnmarked(await startWorld(context));
    const ok = compatible.ok && breaking.ok && control.broke;
    return { ok, results: { ...compatible.results, ...breaking.results }, control };
  },
};

async function startWorld(context: Context) {
  const server = await startPostgres();
  context.cleanup(() => server.stop());
  const bouncer = await startPgBouncer(server, { poolSize: 8 });
  context.cleanup(() => bouncer.stop());
  const admin = new pg.Client(server.url);
  await admin.connect();
  await admin.query(`create table entry (name text, number int); create index on entry (name);
    create table seen (id serial, token bigint); create table run (due timestamptz)`);
  const ends: (() => unknown)[] = [() => admin.end()];
  const stop = () => Promise.all(ends.splice(0).map((end) => end()));
  context.cleanup(stop);
  const running: Worker[] = [];

  /** Starts two processes of a release. One connects directly, and the other through PgBouncer. */
  const start = (release: Release): Worker[] =>
    [server.url, bouncer.url].map((url) => {
      const env = { ...process.env, RELEASE: release };
      const child = fork(pathOf('upgrade/worker.ts'), [url], { execArgv: FLAGS, env });
      ends.push(() => child.kill('SIGKILL'));
      const worker: Worker = [];
      child.on('message', (outcome: Outcome) => worker.push(outcome));
      running.push(worker);
      return worker;
    });

  /** Migrates the schemas to a release, by running the SQL that its `holdfast sql` prints. */
  async function migrate(release: Release): Promise<void> {
    const args = [...FLAGS, pathOf('../../../packages/holdfast/src/cli/main.ts'), 'sql'];
    const env = { ...process.env, RELEASE: release };
    await admin.query((await promisify(execFile)(process.execPath, args, { env })).stdout);
  }

  const count = async (text: string): Promise<number> =>
    Number((await admin.query({ text, rowMode: 'array' })).rows[0]![0]);
  return { context, running, start, migrate, count, stop };
}

async function upgradeCompatibly(world: World) {
  const old = world.start('present');
  await waitForProgress(world);
  world.start('compatible');
  await waitForProgress(world);
  world.start('present');
  await waitForProgress(world);
  const errors = errorsOf(world.running);
  for (const error of new Set(errors)) world.context.log(error);
  const calls = old.flat().filter(({ task, ms }) => ms !== undefined && task !== 'open');
  const faults = {
    'failed calls': errors.length,
    'fallen tokens': await world.count(FALLEN_TOKENS),
    'lost updates': await world.count(LOST_UPDATES),
    'missed or repeated runs': await world.count(WRONG_RUNS),
  };
  const columns = await world.count(NEW_COLUMNS);
  return {
    ok: columns === 3 && Object.values(faults).every((count) => count === 0),
    results: {
      'new columns': columns,
      'calls of the old processes': calls.length,
      'their longest call, ms': Math.round(calls.reduce((max, { ms }) => Math.max(max, ms!), 0)),
      ...faults,
    },
  };
}

async function upgradeBreaking(world: World) {
  const running = [...world.running];
  await world.migrate('breaking');
  const writes = await world.count(WRITES);
  const late = world.start('compatible');
  const isAdvised = (worker: Worker, task: Outcome['task']): boolean =>
    worker.some((one) => one.task === task && ADVICE.test(one.error ?? ''));
  const countAdvised = (): number =>
    running.filter((worker) => LOOPS.every((task) => isAdvised(worker, task))).length;
  const isOver = () => countAdvised() === running.length && late.every((one) => one.length >= 2);
  // Ignore a timeout here, because the counts below show what didn't happen.
  await eventually(isOver, 'the refusals', PATIENCE_MS).catch(() => {});
  const others = errorsOf(world.running).filter(
    (error) => !error.includes('Upgrade the holdfast package'),
  );
  for (const error of [...new Set(others)].slice(0, 5)) world.context.log(error);
  const faults = {
    'breaking: running processes without advice': running.length - countAdvised(),
    'breaking: openings without advice':
      2 * late.length - errorsOf(late).filter((error) => ADVICE.test(error)).length,
    'breaking: later writes': (await world.count(WRITES)) - writes,
    'breaking: fallen tokens': await world.count(FALLEN_TOKENS),
  };
  return { ok: Object.values(faults).every((count) => count === 0), results: faults };
}

async function upgradeUnmarked(world: World) {
  world.start('compatible');
  await waitForProgress(world);
  await world.migrate('unmarked');
  const grants = await world.count('select count(*) from seen');
  const hasMoreGrants = async () => (await world.count('select count(*) from seen')) > grants + 10;
  await eventually(hasMoreGrants, 'more grants', PATIENCE_MS);
  const fallen = await world.count(FALLEN_TOKENS);
  return { 'fallen tokens': fallen, broke: fallen > 0 };
}

/**
 * Waits until every process has made more calls of each kind, and the schedule has run again.
 * Returns early if a process reports an error.
 */
async function waitForProgress({ running, context }: World): Promise<void> {
  const starts = running.map((worker) => worker.length);
  const [calls, runs] = context.long ? [200, 20] : [10, 2];
  const hasProgressed = (): boolean => {
    const news = running.map((worker, at) => worker.slice(starts[at]));
    const count = (outcomes: Worker, task: Outcome['task']): number =>
      outcomes.filter((one) => one.task === task).length;
    return (
      errorsOf(news).length > 0 ||
      (count(news.flat(), 'run') >= runs &&
        news.every((worker) => LOOPS.every((task) => count(worker, task) >= calls)))
    );
  };
  await eventually(hasProgressed, 'progress', context.long ? 5 * PATIENCE_MS : PATIENCE_MS);
}

function errorsOf(workers: readonly Worker[]): string[] {
  return workers.flat().flatMap(({ error }) => error ?? []);
}
