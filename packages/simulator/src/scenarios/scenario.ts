/**
 * Defines a scenario: a system, the ways that its members can coordinate, and what to measure for
 * each of those ways.
 */
import type { Outcome } from '../simulate.ts';
import type { Setup } from '../world/setup.ts';

export interface Scenario {
  /** The ID on the command line and in URLs. */
  readonly name: string;
  readonly title: string;
  /** A summary of what the scenario's runs show. */
  readonly statement: string;
  /** The variants that suit the system come first. */
  readonly variants: readonly Variant[];
}

/** One way to coordinate in a scenario. */
export interface Variant {
  readonly name: string;
  /** What the reader should know about this variant, beyond the scenario's statement. */
  readonly note?: string;
  /**
   * Marks a variant that's meant to fail. Only tests read this, because verdicts come from
   * measurements.
   */
  readonly isMeantToFail?: boolean;
  setup(seed: number): Setup;
  readonly untilMs: number;
  /** Whether to record a full trace, because the metrics need every event. */
  readonly isTraced?: boolean;
  /**
   * How many runs to measure, using the seeds 1, 2, 3, and so on. Defaults to 1. The web page opens
   * the first run.
   */
  readonly runs?: number;
  /** Whether the runs cover every possible case, rather than a random sample. */
  readonly isExhaustive?: boolean;
  readonly metrics: readonly Metric[];
}

export type Unit = 'ms' | 'share' | 'count';

type Requirement = { readonly atMost: number } | { readonly atLeast: number };

export interface Metric {
  readonly what: string;
  readonly unit: Unit;
  /**
   * What theory predicts, if there's a closed form. Even a broken variant can match its prediction.
   */
  readonly theory?: number | undefined;
  /** Reports the largest sample instead of the mean, and treats `theory` as an upper bound. */
  readonly isLimit?: boolean;
  /** What the system needs. A variant is broken if it misses any requirement. */
  readonly required?: Requirement;
  /** Returns one or more samples from a run, or `NaN` if the run had nothing to measure. */
  measure(outcome: Outcome, setup: Setup): number | readonly number[];
}

/**
 * Returns one digit of `seed`, from 0 to `parts - 1`. Over `parts ** members` consecutive seeds,
 * every combination of the members' digits occurs exactly once, so a share of those runs is an
 * exact probability.
 */
export function combination(seed: number, member: number, parts: number): number {
  return Math.floor(seed / parts ** member) % parts;
}
