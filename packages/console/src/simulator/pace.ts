/**
 * Controls playback speed. A run can cover anything from a second to days, so playback slows down
 * for each caption and speeds through idle periods. It never reorders events.
 */
import { countUntil } from './search.ts';

/**
 * Maps simulated time to playback time. Both increase from one pair to the next, and times in
 * between are interpolated.
 */
export type Pace = readonly (readonly [simulatedMs: number, playedMs: number])[];

export interface Stop {
  readonly atMs: number;
  /** The minimum playback time until the next stop, so that there's time to read the caption. */
  readonly readMs: number;
}

/** How long a run takes to play, before slowing down for captions and skipping idle periods. */
const RUN_PLAYED_MS = 40_000;
const SILENCE_PLAYED_MS_MAX = 2_000;
const GAP_PLAYED_MS_MAX = 5_000;

/**
 * Decides how fast to play each part of a run. `stops` must start at 0 and be strictly increasing.
 * `busyMs` lists the times when something moves, in any order.
 */
export function makePace(stops: readonly Stop[], busyMs: readonly number[], endMs: number): Pace {
  const times = [...new Set([...stops.map(({ atMs }) => atMs), ...busyMs, endMs])]
    .filter((ms) => ms <= endMs)
    .sort((a, b) => a - b);
  const pace: [number, number][] = [[0, 0]];
  for (const [i, { readMs }] of stops.entries()) {
    const next = stops[i + 1];
    const last = countUntil(times, next?.atMs ?? endMs, (ms) => ms);
    const gap = times.slice(pace.length - 1, last);
    const lengths = gap
      .slice(1)
      .map((ms, at) => Math.min(SILENCE_PLAYED_MS_MAX, ((ms - gap[at]!) * RUN_PLAYED_MS) / endMs));
    const sum = lengths.reduce((a, b) => a + b, 0);
    const playedMs = Math.max(readMs, next ? Math.min(sum, GAP_PLAYED_MS_MAX) : sum);
    for (const [at, length] of lengths.entries()) {
      pace.push([gap[at + 1]!, pace.at(-1)![1] + (length * playedMs) / sum]);
    }
  }
  return pace;
}

export function toPlayed(pace: Pace, simulatedMs: number): number {
  return interpolate(pace, simulatedMs, 0);
}

export function toSimulated(pace: Pace, playedMs: number): number {
  return interpolate(pace, playedMs, 1);
}

function interpolate(pace: Pace, ms: number, from: 0 | 1): number {
  const to = from === 0 ? 1 : 0;
  const next = Math.max(
    1,
    countUntil(pace, ms, (pair) => pair[from]),
  );
  const [before, after] = [pace[next - 1]!, pace[next]];
  if (!after) return before[to];
  const part = Math.max(0, ms - before[from]) / (after[from] - before[from]);
  return before[to] + part * (after[to] - before[to]);
}
