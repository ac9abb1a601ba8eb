/**
 * Sends the requests that must not wait for the pool. It may be full of queries that wait for the very transaction that
 * the request is about. After a failover, all of its connections may be silent.
 */
import { abortAfter, type Clock, sleep } from '../base/clock.ts';

const POOL_WAIT_MS = 500;
const RESPONSE_MS_MAX = 10_000;

interface Ways<T> {
  inPool(): Promise<T>;
  /** Opens a connection, and closes it when the signal aborts. It is absent if the client hides its settings. */
  readonly besidePool: ((signal: AbortSignal) => Promise<T>) | undefined;
}

/** Returns the first answer. A new connection is opened only if the pool gives none soon. */
export async function askUrgently<T>(clock: Clock, { inPool, besidePool }: Ways<T>): Promise<T> {
  if (!besidePool) return await inPool();
  const { controller, signal, unlink } = abortAfter(clock, RESPONSE_MS_MAX, undefined);
  try {
    return await Promise.any([
      inPool(),
      sleep(clock, POOL_WAIT_MS, signal).then(() => besidePool(signal)),
    ]);
  } finally {
    controller.abort();
    unlink();
  }
}
