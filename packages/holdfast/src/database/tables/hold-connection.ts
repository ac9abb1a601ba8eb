/** Stands in for a connection beside the pool, where a client hides its settings. */
import { endOf } from '../../base/abort.ts';
import type { Run, Store } from '../../jobs/store/contract.ts';

/** A smaller pool needs all its connections for transactions and their nested calls. */
const POOL_SIZE_MIN = 3;

/** Keeps a connection of the pool until the signal aborts. */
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
