/** Parses durations. */
import { invalidArgument } from './errors.ts';

/** A number of milliseconds, or a string such as `'250ms'`, `'15s'`, `'2m'`, `'1h'`, or `'7d'`. */
export type Duration = number | string;

const UNITS_MS: Readonly<Record<string, number>> = {
  ms: 1,
  s: 1_000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};

/**
 * Converts a duration to milliseconds. `what` is the option name to show if the duration is
 * invalid.
 * @beta
 */
export function parseDuration(duration: Duration, what: string): number {
  const isText = typeof duration === 'string';
  const ms = typeof duration === 'number' ? duration : parseText(String(duration));
  if (ms !== undefined && Number.isFinite(ms) && ms >= 0) return ms;
  const expected = isText
    ? 'a number with a unit, such as "500ms", "15s", "5m", "1h", or "7d"'
    : 'milliseconds or a string such as "15s"';
  const got = isText ? JSON.stringify(duration) : duration;
  throw invalidArgument(`${what}: expected ${expected}, got ${got}`);
}

/**
 * Like `parseDuration`, but rejects a bare number between 0 and `unitRequiredBelowMs`, because the
 * caller probably meant seconds.
 */
export function parseDurationStrict(
  duration: Duration,
  what: string,
  unitRequiredBelowMs = 1_000,
): number {
  const ms = parseDuration(duration, what);
  if (typeof duration === 'string' || ms === 0 || ms >= unitRequiredBelowMs) return ms;
  const text = `${what}: ${ms} means ${ms} ms, which may not be what you intended. Use '${ms}s' for seconds or '${ms}ms' for milliseconds.`;
  throw invalidArgument(text);
}

function parseText(duration: string): number | undefined {
  const match = /^([0-9]+(?:\.[0-9]+)?)(ms|s|m|h|d)$/.exec(duration);
  return match ? Number(match[1]) * UNITS_MS[match[2]!]! : undefined;
}
