/** Requests to the backend for which there is no primitive. */
import type { LockClient } from '../client/client.ts';
import { withLimits } from '../client/limits.ts';

/** A person or a script waits for the command, so it does not try for ever. */
export const LIMIT = { waitTimeout: '30s' } as const;

/** Repeats a request after a transient error, as when a directory gets a new owner. */
export function request<T>(
  { context }: LockClient,
  send: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  return withLimits(context, LIMIT, (signal) => context.requests.retry(send, signal));
}
