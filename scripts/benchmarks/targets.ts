/** The targets of the product, each with the figure that decides it. */
import { readFigure } from './saved.ts';

type Target = readonly [work: string, figure: string, bound: `${'≥' | '≤'} ${number}`];

/** By what the figure is divided. */
const TARGETS: Readonly<Record<string, readonly Target[]>> = {
  'advisory lock': [
    ['`withLock` on PostgreSQL 1×1', 'postgres/withLock 1×1: ÷ advisory', '≥ 0.9'],
    ['… 1×16', 'postgres/withLock 1×16: ÷ advisory', '≥ 0.7'],
    ['… 8×1', 'postgres/withLock 8×1: ÷ advisory', '≥ 0.6'],
    ['… one name, 8×4', 'postgres/withLock, one name, 8×4: ÷ advisory', '≥ 0.7'],
    ['… through PgBouncer, 8×1', 'postgres/withLock, PgBouncer, 8×1: ÷ advisory', '≥ 0.7'],
  ],
  'lease row': [
    ['PostgreSQL, cycles 1×1', 'postgres/1×1: ÷ lease row', '≥ 0.85'],
    ['… 8×1', 'postgres/8×1: ÷ lease row', '≥ 0.5'],
    ['… 1×64', 'postgres/1×64: ÷ lease row', '≥ 2.5'],
    ['… through PgBouncer, 8×1', 'postgres/PgBouncer, 8×1: ÷ lease row', '≥ 0.5'],
    ['… one lock, 8 clients: rate', 'postgres/one lock: ÷ lease row', '≥ 0.8'],
    ['… p99 wait', 'postgres/one lock: p99 wait ÷ lease row', '≤ 0.3'],
  ],
  '8 waiters': [
    ['PostgreSQL, hand-over with 1,000 waiters', 'postgres/hand-over, 1,000 ÷ 8', '≤ 1.5'],
  ],
  redlock: [
    ['Redis, cycles 1×1', 'redis/1×1: holdfast ÷ redlock', '≥ 0.75'],
    ['… 8×1', 'redis/8×1: holdfast ÷ redlock', '≥ 0.45'],
    ['… 1×64', 'redis/1×64: holdfast ÷ redlock', '≥ 1.1'],
    ['… one lock, 16 clients: rate', 'redis/one lock: holdfast ÷ redlock', '≥ 1.4'],
    ['… p99 wait', 'redis/one lock: p99 wait ÷ redlock', '≤ 0.1'],
    ['`holdfast/redlock` 1×1', 'redis/1×1: holdfast/redlock ÷ redlock', '≥ 0.6'],
    ['… 1×64', 'redis/1×64: holdfast/redlock ÷ redlock', '≥ 1'],
    ['… one lock', 'redis/one lock: holdfast/redlock ÷ redlock', '≥ 1'],
  ],
  'redlock, `appendfsync always`': [
    ['directory, cycles 1×64', 'locks/throughput against redlock, 64 at once', '≥ 1.5'],
    [
      'server, cycles 1×64',
      'locks/throughput through our server against redlock, 64 at once',
      '≥ 0.5',
    ],
  ],
  'proper-lockfile': [
    [
      'one lock and exit: CPU above bare Node.js',
      'locks/one lock and exit, CPU against proper-lockfile 4.1.2',
      '≤ 3.2',
    ],
  ],
  'npm `etcd3`': [['etcd, cycles 1×64', 'etcd/64 at once: times etcd3', '≥ 12']],
  etcd: [
    ['server with TLS and a login: Txn 1×64', 'server/TLS and login: Txn/s 1x64: ratio', '≥ 3'],
    ['… Range 1×64', 'server/TLS and login: Range/s 1x64: ratio', '≥ 8'],
    ['… CPU for a list of 500 objects', 'server/TLS and login: CPU ms for a list: ratio', '≤ 2'],
  ],
  '': [
    ['queries a second of a client that holds nothing', 'costs/idle queries/s', '≤ 0'],
    [
      'one lock and exit: bytes left on disk',
      'locks/one lock and exit, bytes left on disk',
      '≤ 2000000',
    ],
    ['ms from a due tick to its job, directory', 'costs/tick delay on a directory, ms', '≤ 20'],
    ['… PostgreSQL', 'costs/tick delay on PostgreSQL, ms', '≤ 20'],
    [
      'the library, installed with its dependencies: MB',
      'costs/library with dependencies, MB',
      '≤ 5',
    ],
    ['shipped lines: the library', 'costs/lines of the library', '≤ 56000'],
    ['… the etcd package', 'costs/lines of the etcd package', '≤ 33200'],
  ],
};

export function targetsTable(): string {
  const rows = Object.entries(TARGETS).flatMap(([peer, targets]) =>
    targets.map(([work, figure, bound]) => {
      const [value, limit] = [Number(readFigure(figure)), Number(bound.slice(2))];
      const isMet = bound[0] === '≥' ? value >= limit : value <= limit;
      return `| ${work} | ${peer} | ${value.toLocaleString('en-US')} | ${bound[0]} ${limit.toLocaleString('en-US')} | ${isMet ? 'met' : '**missed**'} |`;
    }),
  );
  return [
    '| work | as a multiple of | measured | target | |',
    '|---|---|--:|--:|---|',
    ...rows,
  ].join('\n');
}
