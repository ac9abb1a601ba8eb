/** Sends backend requests that the client has no method for. */
import type { LockClient } from '../client/client.ts';
import { withLimits } from '../client/limits.ts';

/** A user or a script is waiting for the command, so it shouldn't retry forever. */
export const LIMIT = { waitTimeout: '30s' } as const;

/** Retries a request after transient errors, such as when a directory changes owners. */
export function request<T>(
  { context }: LockClient,
  send: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  return withLimits(context, LIMIT, (signal) => context.requests.retry(send, signal));
}
