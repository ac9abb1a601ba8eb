/** Formats measurements for display. */
import type { Metric, Unit } from './scenario.ts';

const NONE = '–';

/** Rounds to three significant digits, or to a whole number for values of 100 or more. */
function round(value: number): string {
  const isWhole = Math.abs(value) >= 100;
  const rounded = isWhole ? Math.round(value) : Number(value.toPrecision(3));
  return rounded.toLocaleString('en');
}

/** For example `72.3 µs`, `6 ms`, `20 min`, `17.3%`, or `10,011`. */
export function formatFigure(value: number, unit: Unit): string {
  if (!Number.isFinite(value)) return NONE;
  if (unit === 'count') return round(value);
  if (unit === 'share') return `${round(100 * value)}%`;
  if (value >= 600_000) return `${round(value / 60_000)} min`;
  if (value >= 1_000) return `${round(value / 1_000)} s`;
  return value > 0 && value < 1 ? `${round(value * 1_000)} µs` : `${round(value)} ms`;
}

export function formatTheory({ theory, unit, isLimit }: Omit<Metric, 'measure'>): string {
  return theory === undefined ? NONE : (isLimit ? 'at most ' : '') + formatFigure(theory, unit);
}

export function formatRequirement({ required, unit }: Omit<Metric, 'measure'>): string {
  if (!required) return NONE;
  if ('atMost' in required) {
    return (required.atMost === 0 ? '' : 'at most ') + formatFigure(required.atMost, unit);
  }
  const isAll = unit === 'share' && required.atLeast === 1;
  return (isAll ? '' : 'at least ') + formatFigure(required.atLeast, unit);
}

export function formatRuns(runs: number): string {
  return runs === 1 ? '1 run' : `${runs.toLocaleString('en')} runs`;
}
