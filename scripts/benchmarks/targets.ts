/** Renders the performance targets that `bench network` and `bench guards` don't cover, each with its measured result. */
import { readFigure } from './saved.ts';

type Target = readonly [title: string, figure: string, bound: `${'≥' | '≤'} ${number}`];

const TARGETS: readonly Target[] = [
  [
    "Job throughput (3,000 jobs, 16 at a time), relative to pg-boss when both complete each job in the handler's transaction",
    'jobs/÷ pg-boss with transactions (fenced)',
    '≥ 1.9',
  ],
  [
    'Job throughput, relative to BullMQ on PostgreSQL (unfenced)',
    'jobs/÷ BullMQ on PostgreSQL (unfenced)',
    '≥ 0.96',
  ],
  [
    'Job throughput when the handler opens its own transaction, relative to Graphile Worker with its defaults',
    'jobs/unfenced ÷ Graphile Worker with its defaults (unfenced)',
    '≥ 0.96',
  ],
  [
    'Job throughput, relative to Graphile Worker in batches (unfenced)',
    'jobs/÷ Graphile Worker in batches (unfenced)',
    '≥ 0.29',
  ],
  [
    'Median time for another process to pick up a job, relative to Graphile Worker',
    'jobs/pickup ÷ Graphile Worker',
    '≤ 3',
  ],
  [
    "Median time in ms to pick up a job that was enqueued in the caller's own transaction",
    "jobs/Holdfast: median pickup from the caller's transaction, ms",
    '≤ 50',
  ],
  [
    'Job throughput on 100 ordering keys, relative to jobs without a key',
    'jobs/100 keys ÷ no key',
    '≥ 0.4',
  ],
  [
    'Job throughput on 100 ordering keys while 200,000 other jobs are waiting (half on one key and half delayed), relative to no backlog',
    'jobs/100 keys with a backlog ÷ 100 keys',
    '≥ 0.8',
  ],
  [
    'Lock throughput on etcd with one caller, relative to the etcd3 package',
    'etcd/1 at a time: holdfast ÷ etcd3',
    '≥ 1',
  ],
  [
    'Lock throughput on etcd with 64 callers, relative to the etcd3 package',
    'etcd/64 at a time: holdfast ÷ etcd3',
    '≥ 8.8',
  ],
  ['Queries per second from an idle client', 'costs/idle queries/s', '≤ 0'],
  ['Installed size in MB, including dependencies', 'costs/library with dependencies, MB', '≤ 5'],
];

export function targetsSection(): string {
  const rows = TARGETS.map(([title, figure, bound]) => {
    const [value, limit] = [Number(readFigure(figure)), Number(bound.slice(2))];
    const isMet = bound[0] === '≥' ? value >= limit : value <= limit;
    return `| ${title} | ${value} | ${bound} | ${isMet ? 'met' : '**missed**'} |`;
  });
  return `## Other targets

| Metric | Measured | Target | Result |
|---|--:|--:|---|
${rows.join('\n')}

Apart from etcd, we don't set targets for the lock benchmarks that run over loopback, with no simulated network delay. They measure CPU time rather than round trips, and their ratios can vary by 50% between runs.

`;
}
