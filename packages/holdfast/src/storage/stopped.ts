/** The error reported when an exception stops the store. */
import { errorMessage, HoldfastError } from '../model/errors.ts';

/** Passes a `HoldfastError` through, and reports any other exception as a bug. */
export function storeStoppedError(error: unknown): HoldfastError {
  if (HoldfastError.is(error)) return error;
  return new HoldfastError(
    'internal',
    `An internal error stopped the store (${errorMessage(error)}). No acknowledged changes were lost. ` +
      'If calls keep failing, reopen the store. Please report this bug.',
    { isStopped: true, cause: error },
  );
}
