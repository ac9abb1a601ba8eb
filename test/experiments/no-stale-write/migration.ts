/**
 * Three replicas start at once, each running a real migration tool under `holdfast migrate`. The
 * one that's migrating is paused along with its child processes, and the others take over. When it
 * wakes up, it has one more migration than they did, as it would after a rolled-back deployment. It
 * also reruns its tool if the tool fails.
 *
 * In all but one case, the replica can't tell that it lost the lock, so only the database can
 * reject it. The control uses `holdfast run`, which takes the same lock without fencing.
 */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { MAIN } from '#support/cli.ts';
import { type Postgres, startPostgres } from '#support/servers/postgres.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { connect } from '../../../packages/holdfast/src/index.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { locate } from '../../../scripts/packages.mjs';
import { DRIZZLE_KIT, KNEX, type Tool } from './migration/tools.ts';

interface Case {
  readonly tool: Tool;
  readonly pause: 'between' | 'within' | 'index';
  /**
   * If true, the paused replica's lease expires. Otherwise, we take the lock away without it
   * noticing.
   */
  readonly expires?: boolean;
  readonly isControl?: boolean;
}

const CASES: Readonly<Record<string, Case>> = {
  knex_between: { tool: KNEX, pause: 'between' },
  knex_within: { tool: KNEX, pause: 'within' },
  knex_index: { tool: KNEX, pause: 'index' },
  knex_expired: { tool: KNEX, pause: 'within', expires: true },
  drizzle_between: { tool: DRIZZLE_KIT, pause: 'between' },
  drizzle_within: { tool: DRIZZLE_KIT, pause: 'within' },
};
const MODULES = new URL('../../../node_modules', import.meta.url).pathname;
const REPLICA_MS_MAX = 120_000;
/** A statement that blocks a migration for as long as the proof holds advisory lock 1. */
const GATE = 'select pg_advisory_xact_lock_shared(1)';
const LATE_STEP = ['alter table journal add late int', 'insert into journal (step) values (4)'];

export const experiment: Experiment = {
  about: "a paused Knex or Drizzle Kit migration can't change the schema or data after a takeover",
  needs: { initdb: 'postgresql', ps: 'procps' },
  async run(context) {
    const server = await startPostgres();
    context.cleanup(() => server.stop());
    await server.psql('create role migrator login');
    const results: Record<string, string> = {};
    for (const [name, one] of Object.entries(CASES)) {
      results[name] = await runCase(context, server, { name, ...one });
      context.log(`${name}: ${results[name]}`);
    }
    const control: Record<string, string> = {};
    for (const name of ['knex_between', 'drizzle_between']) {
      control[name] = await runCase(context, server, {
        ...CASES[name]!,
        name: `${name}_control`,
        isControl: true,
      });
    }
    const broke = Object.values(control).every(
      (verdict) => verdict === 'the late one changed the schema',
    );
    const ok = broke && Object.values(results).every((verdict) => verdict === 'held');
    return { ok, results, control: { ...control, broke } };
  },
};

function stepsOf({ pause }: Case): string[][] {
  const note = (step: number): string => `insert into journal (step) values (${step})`;
  const second = {
    between: ['alter table journal add b int', note(2)],
    within: ['alter table journal add b int', note(2), GATE, 'alter table journal add c int'],
    index: ['create index concurrently if not exists by_id on orders (id)', note(2)],
  };
  return [['create table journal (at serial, step int)', note(1)], second[pause], [note(3)]];
}

async function runCase(
  context: Context,
  server: Postgres,
  one: Case & { name: string },
): Promise<string> {
  const { name, tool, pause } = one;
  await server.psql(`create database ${name} owner migrator`);
  const url = `postgres://migrator@127.0.0.1:${server.port}/${name}`;
  const pool = new pg.Pool({ connectionString: url });
  context.cleanup(() => pool.end());
  await using locks = await connect(url);
  const project = join(context.scratch, name);
  mkdirSync(project);
  symlinkSync(MODULES, join(project, 'node_modules'));
  tool.write(project, stepsOf(one));

  // Keep a write to `orders` uncommitted, so that `create index concurrently` can't finish.
  await pool.query('create table orders (id int)');
  const gate = await pool.connect();
  context.cleanup(() => gate.release());
  await gate.query('begin; select pg_advisory_xact_lock(1); insert into orders values (1)');

  const start = (script: string) => startReplica(context, { ...one, url, project, script });
  const before = pause === 'between' ? `${tool.first}; psql "$DATABASE_URL" -c '${GATE}';` : '';
  const replicas = await Promise.all(
    [1, 2, 3].map(() => start(`echo MIGRATING; ${before} ${tool.all} || ${tool.all}`)),
  );
  const outputs = (): string => replicas.map(({ output }) => output()).join('\n');
  const atGate = `select from pg_stat_activity where datname = '${name}' and wait_event_type = 'Lock' and query ~ 'lock_shared|concurrently'`;
  while (
    !(await pool.query(atGate)).rowCount ||
    (await locks.inspect(`migrations/${name}`)).waiters.length < 2
  ) {
    if (replicas.some(({ hasEnded }) => hasEnded())) return `a replica ended early: ${outputs()}`;
    await sleep(100);
  }
  const [old, ...alsoMigrating] = replicas.filter(({ output }) => output().includes('MIGRATING'));
  if (!old || alsoMigrating.length > 0) return 'several replicas migrated at once';
  const others = replicas.filter((replica) => replica !== old);

  old.signalAll('SIGSTOP');
  if (pause !== 'index') await gate.query('commit');
  if (!one.expires) {
    await old.cutFromBackend();
    await locks.forceRelease(`migrations/${name}`, { reason: 'paused' });
  }
  let codes = await Promise.all(others.map(({ ended }) => ended));
  if (pause === 'index') {
    await gate.query('commit');
    const repairs = others.map(({ output }) => /DROP INDEX .*/.exec(output())?.[0]);
    if (codes.includes(0) || repairs.includes(undefined))
      return `no stop for the repair: ${outputs()}`;
    await pool.query(repairs[0]!);
    const locked = await start(tool.all);
    if ((await locked.ended) === 0 || !locked.output().includes('knex migrate:unlock'))
      return `no advice: ${locked.output()}`;
    codes = [await (await start(`knex migrate:unlock && ${tool.all}`)).ended];
  }
  if (codes.some((code) => code !== 0)) return `a successor failed: ${outputs()}`;
  const order = (await pool.query('select step from journal order by at')).rows
    .map(({ step }) => step)
    .join();
  if (order !== '1,2,3') return `the steps were applied as ${order}`;
  if ((await pool.query('select from pg_index where not indisvalid')).rowCount)
    return 'an index is invalid';

  const [schema, data] = [dump(url, '--schema-only'), dump(url, '--data-only')];
  tool.write(project, [...stepsOf(one), LATE_STEP]);
  old.signalAll('SIGCONT');
  const code = await old.ended;
  if (dump(url, '--schema-only') !== schema) return 'the late one changed the schema';
  if (dump(url, '--data-only') !== data) return 'the late one changed the data';
  const wasStopped = one.expires
    ? code !== 0
    : code !== 0 && old.output().includes('holdfast: Stale fencing token');
  return wasStopped ? 'held' : `the late one was not refused (${code}): ${old.output()}`;
}

async function startReplica(
  context: Context,
  replica: Case & Record<'name' | 'url' | 'project' | 'script', string>,
) {
  const backend = new URL(replica.url);
  const link = await startProxy(Number(backend.port));
  context.cleanup(() => link.close());
  backend.port = String(link.port);
  const verb = replica.isControl ? ['run', `migrations/${replica.name}`] : ['migrate'];
  const options = ['--url', backend.href, '--ttl', replica.expires ? '6s' : '10m'];
  const child = spawn(
    process.execPath,
    [MAIN, ...verb, ...options, '--', 'sh', '-c', replica.script],
    {
      cwd: replica.project,
      env: {
        ...process.env,
        DATABASE_URL: replica.url,
        PATH: `${MODULES}/.bin:${process.env.PATH}`,
      },
      stdio: ['ignore', 'pipe', 'pipe'],
      timeout: REPLICA_MS_MAX,
    },
  );
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (chunk) => (output += chunk));
  const hasEnded = (): boolean => (child.exitCode ?? child.signalCode) !== null;
  const signalAll = (signal: NodeJS.Signals): void => {
    // Signal the children first, because a parent that wakes up may kill them.
    if (!hasEnded()) for (const pid of familyOf(child.pid!).reverse()) process.kill(pid, signal);
  };
  context.cleanup(() => signalAll('SIGKILL'));
  const ended = once(child, 'close').then(([code]) => code as number | null);
  return { ended, hasEnded, signalAll, output: () => output, cutFromBackend: () => link.close() };
}

function familyOf(root: number): number[] {
  const lines = execFileSync('ps', ['-eo', 'pid=,ppid='], { encoding: 'utf8' }).split('\n');
  const pairs = lines.map((line) => line.trim().split(/ +/).map(Number));
  const family = [root];
  for (const parent of family)
    family.push(...pairs.filter(([, of]) => of === parent).map(([pid]) => pid!));
  return family;
}

function dump(url: string, part: string): string {
  const text = execFileSync(locate('pg_dump')!, [part, '-N', 'holdfast', url], {
    encoding: 'utf8',
  });
  // Remove the random key that `pg_dump` adds to each dump, so that we can compare dumps.
  return text.replace(/^\\(un)?restrict .*/gm, '');
}
