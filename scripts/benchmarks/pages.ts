/** Generates the benchmark pages and charts from the saved results. */
import { GENERATED } from '../markdown.ts';
import { drawBars, type Groups } from './chart.ts';
import { guardsSection } from './guards.ts';
import { networkSection } from './network.ts';
import { listSaved, readFigure, readSaved } from './saved.ts';
import { targetsSection } from './targets.ts';

type Names = Readonly<Record<string, string>>;

const METHOD = `Clients and servers share two virtual cores, so focus on the ratios rather than the absolute numbers. Holdfast and each baseline take turns within the same run, but even the ratios can vary widely between runs.

The results use these terms:

- A *cycle* is acquiring and releasing a lock once.
- Labels such as \`1×16\` show the number of processes and the concurrent calls in each one. \`1×16\` is one process making 16 calls at once, and \`8×1\` is eight processes making one call each.
- A *lease* is a Holdfast lock that expires unless it's renewed.
- A *lease row* is a handwritten baseline that locks with an upsert and unlocks with a delete. It's durable, but it has no fencing token or queue.
- A *target* is a bound that we check our own changes against. Many targets are about a tenth below an earlier measurement, so meeting one doesn't mean that Holdfast beats the baseline.`;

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
  'Holdfast, unfenced': 'Holdfast (unfenced)',
  'pg-boss, fenced': 'pg-boss with transactions (fenced)',
  'pg-boss, unfenced': 'pg-boss in batches (unfenced)',
  'Graphile, batches': 'Graphile Worker in batches (unfenced)',
  'Graphile, defaults': 'Graphile Worker with its defaults (unfenced)',
  'BullMQ, PostgreSQL': 'BullMQ on PostgreSQL (unfenced)',
  'BullMQ, Redis': 'BullMQ on Redis without persistence (unfenced)',
};
const CONTENDERS = { ...ON_REDIS, 'redlock, retry 5 ms': 'redlock, 5 ms' };

export const BENCHMARK_DOCUMENTS: Readonly<Record<string, () => string>> = {
  'bench/RESULTS.md': allFigures,
  'docs/benchmarks.md': overview,
  'docs/charts/transactions.svg': () =>
    drawBars(
      'Transactions per second under a lock (higher is better)',
      readGroups(
        {
          '1 process': 'withLock 1×1',
          '8 processes': 'withLock 8×1',
          '1 process, 16 locks at once': 'withLock 1×16',
          '8 processes competing for one lock, 4 calls each': 'withLock, one name, 8×4',
        },
        { Holdfast: '', 'advisory lock': 'advisory, ' },
        (load, side) => `postgres/${load}: ${side}cycles/s`,
      ),
    ),
  'docs/charts/jobs.svg': () =>
    drawBars(
      'Jobs per second, 16 at a time (higher is better)',
      readGroups(
        { '3,000 jobs on PostgreSQL': 'jobs/s' },
        QUEUES,
        (figure, side) => `jobs/${side}: ${figure}`,
      ),
    ),
  'docs/charts/postgres.svg': () =>
    drawBars(
      'Cycles per second on PostgreSQL (higher is better)',
      readGroups(
        { ...LOADS, '8 processes competing for one lock': 'one lock' },
        { Holdfast: '', 'lease row': 'lease row, ' },
        (load, side) => `postgres/${load}: ${side}cycles/s`,
      ),
    ),
  'docs/charts/redis.svg': () =>
    drawBars(
      'Cycles per second on Redis (higher is better)',
      readGroups(LOADS, ON_REDIS, (load, side) => `redis/${load}: ${side}, cycles/s`),
    ),
  'docs/charts/contention.svg': () =>
    drawBars(
      '16 processes competing for one lock on Redis',
      readGroups(
        {
          'Cycles per second (higher is better)': 'cycles/s',
          '99th percentile wait in ms (lower is better)': 'p99 wait, ms',
        },
        CONTENDERS,
        (figure, side) => `redis/one lock: ${side}, ${figure}`,
      ),
    ),
  'docs/charts/waiters.svg': () =>
    drawBars(
      'Lock handoff time in ms (lower is better)',
      readGroups(
        {
          'Holdfast on a directory': 'locks',
          'Holdfast on Redis': 'redis',
          'Holdfast on PostgreSQL': 'postgres',
          'Holdfast on etcd': 'etcd',
        },
        { '8 waiters': '8', '96 waiters': '96', '1,000 waiters': '1000' },
        (benchmark, waiters) => `${benchmark}/handoff with ${waiters} waiters, median ms`,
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
    new Intl.ListFormat('en-US').format(
      paths.map((path) => `${path.split('/')[1]} ${readFigure(path)}`),
    );
  return `${GENERATED}

# Benchmarks

Fencing tokens and a fair queue have a cost: an uncontended lock is slower in Holdfast than with redlock or a PostgreSQL advisory lock. In return, the worst-case wait for a contended lock is much shorter than with libraries that poll and retry.

${METHOD}

${networkSection()}${guardsSection()}${targetsSection()}## Jobs

![Jobs per second for Holdfast, pg-boss, Graphile Worker, and BullMQ](charts/jobs.svg)

Measured with ${versions('jobs/PostgreSQL', 'jobs/pg-boss', 'jobs/graphile-worker', 'jobs/bullmq')} over loopback. Each job inserts one row in a transaction. A *fenced* job is marked as completed in that same transaction, so a worker that wakes up from a freeze can't insert the row a second time. Graphile Worker and BullMQ are always unfenced, and Redis runs without persistence.

When one process enqueues a job, a Holdfast worker in another process starts it after ${readFigure('jobs/Holdfast: median pickup, ms')} ms, compared with ${readFigure('jobs/Graphile Worker: median pickup, ms')} ms for Graphile Worker. Both numbers are medians, measured from the call that enqueues the job.

## PostgreSQL

![Transactions per second for withLock and an advisory lock, by the number of clients](charts/transactions.svg)

![Cycles per second for Holdfast and a lease row, by the number of clients](charts/postgres.svg)

Measured with ${versions('postgres/PostgreSQL')}. Each transaction reads and writes one row. A Holdfast client batches concurrent lease operations into one commit.

## Redis

![Cycles per second for Holdfast, redlock, and redis-semaphore, by the number of clients](charts/redis.svg)

![Throughput and wait time with one contended lock](charts/contention.svg)

Measured with ${versions('redis/Redis', 'redis/ioredis', 'redis/redlock', 'redis/redis-semaphore')}, with persistence turned off. In the contention benchmark, each process holds the lock for 1 ms, and then waits 5 ms before requesting it again.

## Long queues

![Lock handoff time by backend and number of waiters](charts/waiters.svg)

Handoff time is the delay between one holder releasing a lock and the next waiter acquiring it. On Redis and PostgreSQL, the waiters are spread across eight processes. On the other backends, they're all in one process.

The [full results](../bench/RESULTS.md) also cover etcd and guards with one write at a time, and list the command for each benchmark.
`;
}

function allFigures(): string {
  const sections = listSaved().map((name) => {
    const { about, setting, figures } = readSaved(name);
    const rows = Object.entries(figures).map(
      ([key, value]) =>
        `| ${key} | ${typeof value === 'number' ? value.toLocaleString('en-US') : value} |`,
    );
    return `## ${name}\n\n\`npm run bench -- ${name.split('.')[0]}\`: ${about}. ${setting}.\n\n| Metric | Measured |\n|---|--:|\n${rows.join('\n')}`;
  });
  return `${GENERATED}\n\n# Full benchmark results\n\n${METHOD}\n\n${networkSection()}${guardsSection()}${targetsSection()}${sections.join('\n\n')}\n`;
}
