/** The pages and charts that show the saved figures. */
import { GENERATED } from '../markdown.ts';
import { drawBars, type Groups } from './chart.ts';
import { networkSection } from './network.ts';
import { listSaved, readFigure, readSaved } from './saved.ts';
import { targetsSection } from './targets.ts';

type Names = Readonly<Record<string, string>>;

const METHOD = `Clients and servers share two virtual cores. The sides take turns within one run, so compare their ratios; these can
differ widely between runs.
A *cycle* is an acquire and its release. \`8×1\` is eight processes with one lock each,
and \`1×64\` is one process with 64. A *lease row* is an upsert and a delete: durable, but without a token or a queue.`;

const LOADS = {
  '1 process': '1×1',
  '8 processes': '8×1',
  '1 process, 64 locks at once': '1×64',
};
const ON_REDIS = {
  Holdfast: 'holdfast',
  'holdfast/redlock': 'holdfast/redlock',
  redlock: 'redlock',
  'redis-semaphore': 'redis-semaphore',
};
const QUEUES = {
  'Holdfast, fenced': 'Holdfast (fenced)',
  'pg-boss, fenced': 'pg-boss with transactions (fenced)',
  'pg-boss, unfenced': 'pg-boss in batches (unfenced)',
  'Graphile, unfenced': 'Graphile Worker in batches (unfenced)',
};
const CONTENDERS = { ...ON_REDIS, 'redlock, retry 5 ms': 'redlock, 5 ms' };

export const BENCHMARK_DOCUMENTS: Readonly<Record<string, () => string>> = {
  'bench/RESULTS.md': allFigures,
  'docs/benchmarks.md': overview,
  'docs/charts/transactions.svg': () =>
    drawBars(
      'Transactions a second under a lock (more is better)',
      readGroups(
        {
          '1 process': 'withLock 1×1',
          '8 processes': 'withLock 8×1',
          '1 process, 16 locks at once': 'withLock 1×16',
          '8 processes want one lock, 4 calls each': 'withLock, one name, 8×4',
        },
        { Holdfast: '', 'advisory lock': 'advisory, ' },
        (load, side) => `postgres/${load}: ${side}cycles/s`,
      ),
    ),
  'docs/charts/jobs.svg': () =>
    drawBars(
      'Jobs a second, 16 at once (more is better)',
      readGroups(
        { '3,000 jobs on PostgreSQL': 'jobs/s' },
        QUEUES,
        (figure, side) => `jobs/${side}: ${figure}`,
      ),
    ),
  'docs/charts/postgres.svg': () =>
    drawBars(
      'Cycles a second on PostgreSQL (more is better)',
      readGroups(
        { ...LOADS, '8 processes want one lock': 'one lock' },
        { Holdfast: '', 'lease row': 'lease row, ' },
        (load, side) => `postgres/${load}: ${side}cycles/s`,
      ),
    ),
  'docs/charts/redis.svg': () =>
    drawBars(
      'Cycles a second on Redis (more is better)',
      readGroups(LOADS, ON_REDIS, (load, side) => `redis/${load}: ${side}, cycles/s`),
    ),
  'docs/charts/contention.svg': () =>
    drawBars(
      '16 processes want one lock on Redis',
      readGroups(
        {
          'Cycles a second (more is better)': 'cycles/s',
          '99th percentile of the wait, in ms (less is better)': 'p99 wait, ms',
        },
        CONTENDERS,
        (figure, side) => `redis/one lock: ${side}, ${figure}`,
      ),
    ),
  'docs/charts/waiters.svg': () =>
    drawBars(
      'From a release to the next grant, in ms (less is better)',
      readGroups(
        {
          'Holdfast on a directory': 'locks',
          'Holdfast on Redis': 'redis',
          'Holdfast on PostgreSQL': 'postgres',
          'Holdfast on etcd': 'etcd',
        },
        { '8 waiters': '8', '96 waiters': '96', '1,000 waiters': '1000' },
        (benchmark, waiters) => `${benchmark}/handover with ${waiters} waiters, median ms`,
      ),
    ),
};

function readGroups(
  groups: Names,
  bars: Names,
  pathOf: (group: string, bar: string) => string,
): Groups {
  const map = <T>(names: Names, read: (name: string) => T): Record<string, T> =>
    Object.fromEntries(Object.entries(names).map(([label, name]) => [label, read(name)]));
  return map(groups, (group) => map(bars, (bar) => Number(readFigure(pathOf(group, bar)))));
}

function overview(): string {
  const versions = (...paths: string[]): string =>
    paths.map((path) => `${path.split('/')[1]} ${readFigure(path)}`).join(', ');
  return `${GENERATED}

# Benchmarks

Tokens and a fair queue have a price: a free lock is slower than with redlock or an advisory lock. In return, the longest
waits for a contended lock are much shorter than with locks that retry.

${METHOD}

${networkSection()}${targetsSection()}## Jobs

![Jobs a second of Holdfast, pg-boss and Graphile Worker](charts/jobs.svg)

${versions('jobs/PostgreSQL', 'jobs/pg-boss', 'jobs/graphile-worker')}, on loopback. Each job inserts one row in a transaction. A *fenced* job ends in that
transaction, so a worker that was frozen cannot commit it a second time.

A job that's enqueued in another process starts after ${readFigure('jobs/Holdfast: median pickup, ms')} ms, compared with ${readFigure('jobs/Graphile Worker: median pickup, ms')} ms for Graphile Worker (medians,
measured from the call that enqueues it).

## PostgreSQL

![Transactions a second with withLock and with an advisory lock, by the number of clients](charts/transactions.svg)

![Cycles a second of Holdfast and a lease row, by the number of clients](charts/postgres.svg)

${versions('postgres/PostgreSQL')}. Each transaction reads and writes one row. The leases of one Holdfast client share their commits.

## Redis

![Cycles a second of Holdfast, redlock and redis-semaphore, by the number of clients](charts/redis.svg)

![Rate and waiting time with one contended lock](charts/contention.svg)

${versions('redis/Redis', 'redis/ioredis', 'redis/redlock', 'redis/redis-semaphore')}; no persistence. The contended lock is held for 1 ms, with 5 ms
between the attempts of a process.

## Long queues

![The time of a hand-over, by backend and number of waiters](charts/waiters.svg)

On Redis and PostgreSQL the waiters are in eight processes, and otherwise in one.

[All figures](../bench/RESULTS.md) also cover the guards, etcd and the server, and name the commands that measure them.
`;
}

function allFigures(): string {
  const sections = listSaved().map((name) => {
    const { about, setting, figures } = readSaved(name);
    const rows = Object.entries(figures).map(
      ([key, value]) =>
        `| ${key} | ${typeof value === 'number' ? value.toLocaleString('en-US') : value} |`,
    );
    return `## ${name}\n\n\`npm run bench -- ${name.split('.')[0]}\`: ${about}. ${setting}.\n\n| figure | measured |\n|---|--:|\n${rows.join('\n')}`;
  });
  return `${GENERATED}\n\n# All figures\n\n${METHOD}\n\n${networkSection()}${targetsSection()}${sections.join('\n\n')}\n`;
}
