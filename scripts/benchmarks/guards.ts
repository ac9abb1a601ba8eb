/** Renders the saved `bench guards` results. Rows and targets are parsed from the result names. */
import { readSaved } from './saved.ts';

const RATIO = /^((.+), 16 at a time): throughput ÷ baseline(?: \(≥ (.+)\))?$/;

export function guardsSection(): string {
  const { figures } = readSaved('guards');
  const show = (key: string): string => figures[key]?.toLocaleString('en-US') ?? '';
  const rows = Object.keys(figures)
    .map((key) => RATIO.exec(key))
    .filter((match) => match !== null)
    .map(([key, row, guard, min]) => {
      const verdict = Number(figures[key]) >= Number(min) ? 'met' : '**missed**';
      const cells = [
        guard,
        show(`${row}: guarded writes/s`),
        show(`${guard}: alternative`),
        show(`${row}: throughput ÷ alternative`),
        show(`${guard}: baseline`),
        show(key),
        ...(min ? [`≥ ${min}`, verdict] : ['', '']),
      ];
      return `| ${cells.join(' | ')} |`;
    });
  return `## Guards

\`npm run bench -- guards\` makes 16 writes at a time through each guard, over loopback. Any check is slower than no check, so we compare each guard with two things:

- The *alternative* is what you might write instead: the shortest possible token check, or a proxy that only forwards requests. It promises less than the guard does. For example, it can't evict a holder that freezes in the middle of a transaction.
- The *baseline* is the same write with no check at all. Targets apply to this ratio.

Each ratio is the guard's throughput divided by the other side's. On databases, every write uses a new fencing token. The \`checkpoint\` rows are different: they compare saving a job's checkpoint with an ordinary guarded transaction.

| Guard | Writes/s | Alternative | Ratio | Baseline | Ratio | Target | Result |
|---|--:|---|--:|---|--:|--:|---|
${rows.join('\n')}

`;
}
