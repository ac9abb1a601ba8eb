/** The error that a job's handler or a leader's callback throws when retrying wouldn't help. */
import { readProperty } from '../base/thrown.ts';

/**
 * Throw this from a job's handler to fail the job right away, without using its retries. An operator can still retry it.
 * If you throw it from a leader's callback, `lead` rejects instead of campaigning again.
 * @example if (!user) throw new NonRetryableError(`User ${id} doesn't exist`);
 */
export class NonRetryableError extends Error {
  override name = 'NonRetryableError';
  /** Identifies the error in another copy of the package, and in a subclass that has its own name. @internal */
  readonly isNonRetryable: true = true;
}

export function isNonRetryable(error: unknown): boolean {
  return readProperty(error, 'isNonRetryable') === true;
}
