/** The targets beside those of `bench network`, each with the figure that decides it. */
import { readFigure } from './saved.ts';

type Target = readonly [title: string, figure: string, bound: `${'≥' | '≤'} ${number}`];

const TARGETS: readonly Target[] = [
  [
    '3,000 jobs, 16 at once: times the rate of pg-boss with transactions (fenced)',
    'jobs/÷ pg-boss with transactions (fenced)',
    '≥ 2',
  ],
  [
    '… of Graphile Worker in batches (unfenced)',
    'jobs/÷ Graphile Worker in batches (unfenced)',
    '≥ 0.35',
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
