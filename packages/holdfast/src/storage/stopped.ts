/** The error of a store that has stopped. */
import { errorMessage, HoldfastError } from '../model/errors.ts';

/** An exception other than a HoldfastError is a fault in the software. */
export function storeStoppedError(error: unknown): HoldfastError {
  if (HoldfastError.is(error)) return error;
  return new HoldfastError(
    'internal',
    `an internal error has stopped the store (${errorMessage(error)}). No acknowledged change is lost. ` +
      'If calls keep failing, open the store again. Please report this bug',
    { isStopped: true, cause: error },
  );
}
