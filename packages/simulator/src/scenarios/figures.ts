/** Measures runs, and compares the results with theory. */
import { mean, meanError } from '../measure.ts';
import { type Outcome, simulate } from '../simulate.ts';
import type { Setup } from '../world/setup.ts';
import type { Metric, Variant } from './scenario.ts';

export interface Figure extends Omit<Metric, 'measure'> {
  /** The mean of all samples, or the largest sample for a limit. */
  readonly measured: number;
  /** Half the width of the 99.9% confidence interval, or 0 if the figure is exact. */
  readonly error: number;
  /** Whether the measurement matches theory. */
  readonly agrees: boolean;
}

/** Measures a single run, which may include faults that the reader added. */
export function measureRun(metrics: readonly Metric[], outcome: Outcome, setup: Setup): Figure[] {
  return metrics.map((metric) => summarize(metric, [metric.measure(outcome, setup)].flat(), false));
}

/** Simulates and measures all of a variant's runs. */
export function measureVariant(variant: Variant): Figure[] {
  const { runs = 1, isExhaustive = false, metrics } = variant;
  const samples = Array.from({ length: runs }, (_, run) => {
    const setup = variant.setup(run + 1);
    const outcome = simulate(setup, variant);
    return metrics.map(({ measure }) => measure(outcome, setup));
  });
  return metrics.map((metric, i) =>
    summarize(
      metric,
      samples.flatMap((run) => run[i]!),
      isExhaustive,
    ),
  );
}

function summarize(
  { measure: _, ...metric }: Metric,
  samples: readonly number[],
  isExhaustive: boolean,
): Figure {
  const { theory, isLimit } = metric;
  const measured = isLimit ? largest(samples) : mean(samples);
  const error = isLimit || isExhaustive ? 0 : meanError(samples);
  if (theory === undefined) return { ...metric, measured, error, agrees: true };
  // Allow a tiny margin for floating-point error in the simulated times.
  const rounding = 1e-9 * Math.abs(theory);
  const excess = isLimit ? measured - theory : Math.abs(measured - theory);
  return { ...metric, measured, error, agrees: excess <= error + rounding };
}

function largest(samples: readonly number[]): number {
  return samples.length === 0 ? Number.NaN : samples.reduce((a, b) => Math.max(a, b));
}
