/**
 * Formats what a story prints. The lines that matter start with a marker, so they stand out in a
 * log file too, and a terminal also shows them in color.
 */
import { styleText } from 'node:util';
import type { Results } from '../../../../../scripts/experiment.ts';

const NAME_WIDTH = 9;

export function formatHeading(text: string): string {
  return styleText('bold', text);
}

export function formatLine(name: string, line: string): string {
  return `  ${name.padEnd(NAME_WIDTH)} ${line}`;
}

export function formatKeyLine(name: string, line: string): string {
  return styleText('yellow', `> ${name.padEnd(NAME_WIDTH)} ${line}`);
}

export function formatConclusion(verdict: 'SAFE' | 'DAMAGE', sentence: string): string {
  const color = verdict === 'SAFE' ? 'green' : 'red';
  return styleText(['bold', color], `> ${verdict.padEnd(NAME_WIDTH)} ${sentence}`);
}

/** Gives each run a column, and marks the cells that differ from the first run's. */
export function formatTable(runs: ReadonlyMap<string, Results>): string {
  const [first = {}] = runs.values();
  const rows = [...new Set(runs.values().flatMap((results) => Object.keys(results)))];
  const columns = [...runs].map(([name, results]) => [
    `  ${name}`,
    ...rows.map((row) => `${results[row] === first[row] ? ' ' : '>'} ${formatCell(results[row])}`),
  ]);
  const padded = [['', ...rows], ...columns].map((cells) => {
    const width = Math.max(...cells.map(({ length }) => length));
    return cells.map((cell) => cell.padEnd(width));
  });
  const highlight = (cell: string): string => (cell[0] === '>' ? styleText('red', cell) : cell);
  return padded[0]!
    .map((_, row) => `  ${padded.map((cells) => highlight(cells[row]!)).join('  ')}`.trimEnd())
    .join('\n');
}

function formatCell(value: Results[string] | undefined): string {
  if (typeof value === 'boolean') return value ? 'yes' : 'no';
  return typeof value === 'number' ? value.toLocaleString('en-US') : (value ?? '');
}
