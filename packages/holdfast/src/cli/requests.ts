/** Requests to the engine for which there is no recipe. */
import type { Client } from '../client/client.ts';
import { withLimits } from '../client/limits.ts';

/** A person or a script waits for the command, so it does not try for ever. */
export const LIMIT = { wait: '30s' } as const;

/** Repeats a request after a transient error, as when a directory gets a new owner. */
export function request<T>(
  { context }: Client,
  send: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  return withLimits(context, LIMIT, (signal) => context.requests.retry(send, signal));
}
