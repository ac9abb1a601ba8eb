/**
 * Helpers for stopping election and distribution callbacks, which run until their signal aborts.
 */
import { readText } from '../base/thrown.ts';
import { HoldfastError } from '../model/errors.ts';

/** We log an error if a callback is still running this long after it was told to stop. */
export const LATE_CALLBACK_MS = 10_000;
const STOP_CODES: readonly string[] = ['cancelled', 'lock-lost', 'closed'];

/** Whether this is an error that a callback normally throws when it's told to stop. */
export function isStopError(error: unknown, signal: AbortSignal | undefined): boolean {
  const isAbort = error === signal?.reason || readText(error, 'name') === 'AbortError';
  return isAbort || (HoldfastError.is(error) && STOP_CODES.includes(error.code));
}
