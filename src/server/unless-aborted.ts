import type { CallOptions } from '../engine/contract.ts';
import { abortError } from '../model/errors.ts';

/**
 * Options for a write that is dropped if `signal` aborts before it is evaluated. The option `signal` would hide the
 * outcome of a write that has begun, and the server needs that outcome for quotas and clean-up.
 */
export function unlessAborted<T extends CallOptions>(signal: AbortSignal, options: T): T {
  const authorize: CallOptions['authorize'] = (leases) => {
    if (signal.aborted) throw abortError(signal, 'rejected');
    options.authorize?.(leases);
  };
  return { ...options, signal: undefined, authorize };
}
