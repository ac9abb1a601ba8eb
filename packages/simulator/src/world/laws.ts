/** Probability distributions for simulated durations: constant, uniform, and exponential. */
import type { Random } from '../../../holdfast/src/base/random.ts';

export type Law = (random: Random) => number;

export const constant =
  (ms: number): Law =>
  () =>
    ms;

export const uniform =
  (fromMs: number, toMs: number): Law =>
  (random) =>
    fromMs + (toMs - fromMs) * random.next();

/** An exponential distribution with mean `meanMs`, shifted up by `leastMs`. */
export const exponential =
  (meanMs: number, leastMs = 0): Law =>
  (random) =>
    leastMs - meanMs * Math.log(1 - random.next());
