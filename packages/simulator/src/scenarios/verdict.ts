/**
 * Decides from measurements whether a run or a variant is broken. The web page and the CLI both get
 * their verdicts here.
 */
import { type Figure, measureVariant } from './figures.ts';
import { formatFigure, formatRequirement } from './format.ts';
import type { Variant } from './scenario.ts';

export interface Verdict {
  readonly isBroken: boolean;
  readonly label: 'OK' | 'Broken';
  /** Names each requirement that was missed, with its measurement. */
  readonly reason: string;
}

export interface VariantReport {
  readonly name: string;
  readonly runs: number;
  readonly verdict: Verdict;
  readonly figures: readonly Figure[];
}

/** Returns whether a figure misses its requirement. A figure that couldn't be measured does. */
export function isMissed({ required, measured }: Figure): boolean {
  if (!required) return false;
  return !('atMost' in required ? measured <= required.atMost : measured >= required.atLeast);
}

export function judge(figures: readonly Figure[]): Verdict {
  const missed = figures.filter(isMissed);
  if (missed.length === 0) {
    return { isBroken: false, label: 'OK', reason: 'Every requirement was met.' };
  }
  return { isBroken: true, label: 'Broken', reason: missed.map(explain).join(' ') };
}

function explain(figure: Figure): string {
  const { what, measured, unit } = figure;
  return `${what}: ${formatFigure(measured, unit)} (must be ${formatRequirement(figure)}).`;
}

export function reportVariant(variant: Variant): VariantReport {
  const figures = measureVariant(variant);
  return { name: variant.name, runs: variant.runs ?? 1, verdict: judge(figures), figures };
}
