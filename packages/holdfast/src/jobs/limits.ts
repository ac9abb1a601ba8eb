/** Handles the `waitTimeout`, `signal`, and `drain` options for the calls in this folder. */

import { parseDuration, parseDurationStrict } from '../model/duration.ts';
import { HoldfastError } from '../model/errors.ts';
import type { DatabaseWaitOptions } from '../model/jobs.ts';
import { checkOptions, checkSignal, type OptionCheck } from '../model/options.ts';
import type { StopOptions } from './calls.ts';
import type { Limits } from './host.ts';

export const WAIT_MS = 60_000;
export const FOR_EVER: Limits = { waitMs: Infinity };
/** With `waitTimeout: 0`, the database still needs time to respond. */
const TRY_MS = 1_000;

/**
 * `others` lists the call's remaining options. Throws `invalid-argument` if an option is unknown or
 * invalid.
 */
export function parseLimits(
  options: DatabaseWaitOptions,
  others: Readonly<Record<string, OptionCheck>> = {},
): Limits {
  checkOptions(options, { ...others, waitTimeout: true, signal: true });
  const { waitTimeout, signal } = options;
  checkSignal(signal);
  if (waitTimeout === undefined || waitTimeout === Infinity)
    return { waitMs: waitTimeout, signal, isCall: true };
  const waitMs = parseDuration(waitTimeout, 'waitTimeout');
  return { waitMs: waitMs === 0 ? TRY_MS : waitMs, signal, isCall: true };
}

/** Returns `drain` in milliseconds. Throws `invalid-argument` if an option is unknown or invalid. */
export function parseDrain(options: StopOptions): number | undefined {
  checkOptions(options, { drain: true });
  return options.drain === undefined ? undefined : parseDurationStrict(options.drain, 'drain');
}

export function waitError(id: string): HoldfastError {
  const text = `Timed out waiting for "${id}". Either it hasn't finished yet, or the database isn't responding.`;
  return new HoldfastError('deadline-exceeded', text);
}

/** Whether the same request may succeed later. */
export function isTemporary(error: unknown): error is HoldfastError {
  return (
    HoldfastError.is(error) && ['unavailable', 'deadline-exceeded', 'conflict'].includes(error.code)
  );
}
