/**
 * Reserves a pooled connection for clients that hide their settings, where we can't open a separate
 * one.
 */
import { endOf } from '../../base/abort.ts';
import type { Run, Store } from '../../jobs/store/contract.ts';

/** A smaller pool needs all its connections for transactions and their nested calls. */
const POOL_SIZE_MIN = 3;

/** Holds on to one of the pool's connections until the signal aborts. */
export function holdConnection(
  borrow: Store['borrow'],
  poolSize: number,
  signal: AbortSignal,
): Promise<Run | undefined> {
  if (poolSize < POOL_SIZE_MIN) return Promise.resolve(undefined);
  return new Promise((resolve, reject) => {
    borrow((run) => {
      resolve(run);
      return new Promise<void>((release) => endOf({ signal }).onEnd(release));
    }).catch(reject);
  });
}
