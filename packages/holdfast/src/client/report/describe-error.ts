/** Turns whatever a background callback throws into a short string for a record and the log. */
import { toText } from '../../base/thrown.ts';
import { HoldfastError } from '../../model/errors.ts';

const LENGTH_MAX = 1_000;

export function describeError(error: unknown): string {
  try {
    // Include the cause, because errors such as "fetch failed" are useless without it.
    const cause = error instanceof Error && !HoldfastError.is(error) ? error.cause : undefined;
    const text = String(error) === '[object Object]' ? JSON.stringify(error) : String(error);
    return `${text}${cause instanceof Error ? ` (${cause})` : ''}`.slice(0, LENGTH_MAX);
  } catch {
    return toText(error).slice(0, LENGTH_MAX);
  }
}
