import type { CallOptions } from '../engine/contract.ts';
import { abortError } from '../model/errors.ts';

/**
 * Options for a write that is dropped if `signal` aborts before it is evaluated. Unlike with the option `signal`, the
 * server learns the outcome of a write that has begun, which it needs for quotas and for its clean-up.
 */
export function unlessAborted<T extends CallOptions>(signal: AbortSignal, options: T): T {
  const authorize: CallOptions['authorize'] = (leases) => {
    if (signal.aborted) throw abortError(signal, 'rejected');
    options.authorize?.(leases);
  };
  return { ...options, signal: undefined, authorize };
}
