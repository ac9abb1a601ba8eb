/** Figures as people write them. */
import type { Figure, Unit } from './scenario.ts';

/** Three significant digits, but all of a whole number. */
function round(value: number): string {
  const isWhole = Math.abs(value) >= 100;
  const rounded = isWhole ? Math.round(value) : Number(value.toPrecision(3));
  return rounded.toLocaleString('en');
}

/** Such as `72.3 µs`, `6 ms`, `1,200 s`, `17.3 %` or `10,011`. */
export function formatFigure(value: number, unit: Unit): string {
  if (unit === 'count') return round(value);
  if (unit === 'share') return `${round(100 * value)} %`;
  if (value >= 1_000) return `${round(value / 1_000)} s`;
  return value > 0 && value < 0.1 ? `${round(value * 1_000)} µs` : `${round(value)} ms`;
}

export function formatTheory({ theory, unit, isLimit }: Figure): string {
  return theory === undefined ? '–' : (isLimit ? 'at most ' : '') + formatFigure(theory, unit);
}
