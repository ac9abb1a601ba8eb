/** What elections and distributions expect of work that runs until its signal aborts. */
import { readText } from '../base/thrown.ts';
import { HoldfastError } from '../model/errors.ts';

/** An error is logged if the work is still running this long after it had to stop. */
export const LATE_CALLBACK_MS = 10_000;
const STOP_CODES: readonly string[] = ['cancelled', 'lock-lost', 'closed'];

/** Whether this is one of the errors with which work ends when it is told to stop. */
export function isStopError(error: unknown, signal: AbortSignal | undefined): boolean {
  return isAbort(error, signal) || (HoldfastError.is(error) && STOP_CODES.includes(error.code));
}

export function isAbort(error: unknown, signal: AbortSignal | undefined): boolean {
  return error === signal?.reason || readText(error, 'name') === 'AbortError';
}
