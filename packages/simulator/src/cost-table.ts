/** Builds the table that compares each algorithm's predicted and measured costs. */
import { CATALOG, canRunWith, type KnownAlgorithm } from './catalog.ts';
import { type MeasuredCost, measureCost } from './measure.ts';
import { ELECTIONS, measureElection } from './measure-election.ts';
import type { Cost, Group, Load } from './theory/costs.ts';

export interface Row {
  readonly algorithm: string;
  readonly situation: string;
  readonly members: number;
  readonly theory: Cost;
  readonly measured: Cost;
  /**
   * Whether the measurement matches theory. That means exactly if delays are constant, and within
   * the 99.9% confidence interval if they're random.
   */
  readonly isEqual: boolean;
}

/**
 * Compares theory and measurement for every algorithm at the given group sizes. An algorithm that
 * doesn't support any of them uses its own sizes.
 */
export function compareCosts(sizes: readonly number[]): Row[] {
  const locks = CATALOG.flatMap((entry) => {
    const possible = sizes.filter((members) => canRunWith(entry, members));
    return (possible.length > 0 ? possible : entry.sizes!).flatMap((members) =>
      compareLock(entry, members),
    );
  });
  return [...locks, ...sizes.flatMap(compareElections)];
}

const QUANTITIES = ['messages', 'transmissions', 'delayMs'] as const;
const DELAY_MS = 8;
const WRITE_MS = 1;
const SITUATIONS: Readonly<Record<Load, string>> = {
  light: 'one request at a time',
  saturated: 'constant contention',
  two: 'two members alternate',
};

/**
 * Compares a lock's predicted and measured cost per acquisition, for each load that theory covers.
 */
function compareLock(entry: KnownAlgorithm, members: number): Row[] {
  const rows: Row[] = [];
  for (const load of ['light', 'saturated', 'two'] as const) {
    const form = entry.costs[load];
    if (!form) continue;
    for (const isRandom of load === 'light' ? [false, true] : [false]) {
      const writeMs = load === 'saturated' || isRandom ? 0 : WRITE_MS;
      const group: Group = { members, delayMs: DELAY_MS, writeMs, isRandom };
      const situation = SITUATIONS[load] + (isRandom ? ', random delays' : '');
      const measured = measureCost(entry, load, group);
      rows.push(compare({ algorithm: entry.name, situation, members }, form(group), measured));
    }
  }
  return rows;
}

function compareElections(members: number): Row[] {
  const group: Group = { members, delayMs: DELAY_MS, writeMs: WRITE_MS };
  return ELECTIONS.map((election) => {
    const { algorithm, situation, theory } = election;
    const measured = measureElection(election, group);
    return compare({ algorithm, situation, members }, theory(group), measured);
  });
}

function compare(
  about: Pick<Row, 'algorithm' | 'situation' | 'members'>,
  theory: Cost,
  { errors, ...measured }: MeasuredCost,
): Row {
  // Allow a tiny margin for floating-point error in the simulated times.
  const isEqual = QUANTITIES.every(
    (name) => Math.abs(measured[name] - theory[name]) <= errors[name] + 1e-6 * theory[name],
  );
  return { ...about, theory, measured, isEqual };
}

/**
 * Formats rows as an aligned table. If a prediction differs from the measurement at two decimal
 * places, it's shown in parentheses.
 */
export function formatRows(rows: readonly Row[]): string[] {
  const format = (cells: readonly string[]): string => {
    const [name = '', ...figures] = cells;
    return name.padEnd(64) + figures.map((figure) => figure.padEnd(18)).join('');
  };
  return [
    format(['', 'members', 'messages', 'transmissions', 'delay in ms']),
    ...rows.map(({ algorithm, situation, members, measured, theory, isEqual }) => {
      const figures = QUANTITIES.map((name) => {
        const [own, form] = [measured[name], theory[name]].map((value) => +value.toFixed(2));
        return own === form ? `${own}` : `${own} (${form})`;
      });
      const mark = isEqual ? [] : ['DIFFERS'];
      return format([`${algorithm}, ${situation}`, `${members}`, ...figures, ...mark]).trimEnd();
    }),
  ];
}
