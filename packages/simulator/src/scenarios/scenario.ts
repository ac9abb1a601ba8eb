/**
 * The form of every scenario: a system, ways in which its members can coordinate, and what theory predicts for each way.
 * `compareScenario` runs them, and sets the measured figures beside the predicted ones.
 */
import { mean, meanError } from '../measure.ts';
import { type Outcome, simulate } from '../simulate.ts';
import type { Setup } from '../world/setup.ts';

export interface Scenario {
  /** For the command line and for URLs. */
  readonly name: string;
  readonly title: string;
  /** What the runs show. */
  readonly statement: string;
  /** The ones that suit the system come first. */
  readonly variants: readonly Variant[];
}

/** A way of coordinating. */
export interface Variant {
  readonly name: string;
  setup(seed: number): Setup;
  readonly untilMs: number;
  /** Whether predictions need every event. */
  readonly isTraced?: boolean;
  /** The figures are taken from so many runs, with the seeds 0, 1, 2 and so on. The default is 1. */
  readonly runs?: number;
  /** The runs are all possible cases, and not a random sample of them. */
  readonly isExhaustive?: boolean;
  readonly predictions: readonly Prediction[];
}

export type Unit = 'ms' | 'share' | 'count';

export interface Prediction {
  readonly what: string;
  readonly unit: Unit;
  /** Missing if there is no closed form. */
  readonly theory?: number;
  /** Theory has an upper limit, and not the mean. */
  readonly isLimit?: boolean;
  /** Returns one or more samples of a run. */
  measure(outcome: Outcome, seed: number): number | readonly number[];
}

export interface Figure extends Omit<Prediction, 'measure'> {
  readonly variant: string;
  /** The mean of all samples, or the greatest one for a limit. */
  readonly measured: number;
  /** Half of the interval that contains the true mean in 99.9 % of all cases; 0 if all samples are equal. */
  readonly error: number;
  /** Whether the measured value agrees with theory. */
  readonly agrees: boolean;
}

export function compareScenario({ variants }: Scenario): Figure[] {
  return variants.flatMap(compareVariant);
}

function compareVariant(variant: Variant): Figure[] {
  const { name, runs = 1, isExhaustive = false, predictions } = variant;
  const samples = predictions.map((): number[] => []);
  for (let seed = 0; seed < runs; seed++) {
    const outcome = simulate(variant.setup(seed), variant);
    for (const [i, { measure }] of predictions.entries()) {
      samples[i]!.push(...[measure(outcome, seed)].flat());
    }
  }
  return predictions.map(({ measure: _, ...prediction }, i) => ({
    variant: name,
    ...prediction,
    ...summarize(prediction, samples[i]!, isExhaustive),
  }));
}

function summarize(
  { theory, isLimit }: Omit<Prediction, 'measure'>,
  samples: readonly number[],
  isExhaustive: boolean,
): Pick<Figure, 'measured' | 'error' | 'agrees'> {
  if (theory === undefined)
    return { measured: mean(samples), error: meanError(samples), agrees: true };
  // Simulated times are rounded.
  const rounding = 1e-9 * Math.abs(theory);
  if (isLimit) {
    const measured = samples.reduce((a, b) => Math.max(a, b), Number.NEGATIVE_INFINITY);
    return { measured, error: 0, agrees: measured <= theory + rounding };
  }
  const measured = mean(samples);
  const error = isExhaustive ? 0 : meanError(samples);
  return { measured, error, agrees: Math.abs(measured - theory) <= error + rounding };
}

/** The mean time from a request to the entry. */
export function meanWaitMs({ progress: { acquire } }: Outcome): number {
  return acquire.sumMs / acquire.count;
}

/** Whether two members believed at the same time that they hold the lock, or lead: 2 or 1. */
export function holdersAtOnce({ exclusion }: Outcome): number {
  return exclusion.overlaps.length > 0 ? 2 : 1;
}

/**
 * A digit of `seed`, from 0 to `parts - 1`. Over `parts ** members` seeds, each combination of the digits of all members occurs
 * exactly once, so that shares of these runs are exact probabilities.
 */
export function combination(seed: number, member: number, parts: number): number {
  return Math.floor(seed / parts ** member) % parts;
}
