/** The targets beside those of `bench network`, each with the figure that decides it. */
import { readFigure } from './saved.ts';

type Target = readonly [title: string, figure: string, bound: `${'≥' | '≤'} ${number}`];

const TARGETS: readonly Target[] = [
  [
    '3,000 jobs, 16 at once: times the rate of pg-boss with transactions (fenced)',
    'jobs/÷ pg-boss with transactions (fenced)',
    '≥ 2.5',
  ],
  [
    '… of Graphile Worker in batches (unfenced)',
    'jobs/÷ Graphile Worker in batches (unfenced)',
    '≥ 0.36',
  ],
  [
    "median pickup in another process, as a multiple of Graphile Worker's",
    'jobs/pickup ÷ Graphile Worker',
    '≤ 3',
  ],
  [
    'jobs on 100 ordering keys, as a multiple of the rate without a key',
    'jobs/100 keys ÷ no key',
    '≥ 0.4',
  ],
  [
    '… next to 100,000 jobs on one key and 100,000 delayed jobs, as a multiple of the rate without those',
    'jobs/100 keys next to a backlog ÷ 100 keys',
    '≥ 0.8',
  ],
  ['queries a second of a client that holds nothing', 'costs/idle queries/s', '≤ 0'],
  [
    'the library, installed with its dependencies: MB',
    'costs/library with dependencies, MB',
    '≤ 5',
  ],
];

export function targetsSection(): string {
  const rows = TARGETS.map(([title, figure, bound]) => {
    const [value, limit] = [Number(readFigure(figure)), Number(bound.slice(2))];
    const isMet = bound[0] === '≥' ? value >= limit : value <= limit;
    return `| ${title} | ${value} | ${bound} | ${isMet ? 'met' : '**missed**'} |`;
  });
  return `## Further targets

| figure | measured | target | |
|---|--:|--:|---|
${rows.join('\n')}

The figures of locks on loopback have no targets. They measure processor time, and their ratios move by half between runs.

`;
}
