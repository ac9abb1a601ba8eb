/** Reconstructs who held a lock, and when, from the server's history of the lock's keys. */

import { parseLockRequest } from '../../etcd/src/backend/data/lock-request.ts';
import { findQueues } from '../../etcd/src/backend/data/queues.ts';
import type { Header, KeyValue } from '../../etcd/src/kv/transaction.ts';
import type { LockRequest } from '../../holdfast/src/backend/contract.ts';
import { text } from '../../holdfast/src/base/bytes.ts';
import type { Token } from '../../holdfast/src/model/token.ts';
import type { Changes } from './changes.ts';
import { Tenures } from './tenures.ts';

export class KeyHistory {
  readonly tenures = new Tenures();
  readonly #name: string;
  readonly #lockRequests = new Map<string, KeyValue>();
  /** The present lock requests that were seen waiting. */
  #waited = new Set<Token>();

  constructor(name: string) {
    this.#name = name;
  }

  apply({ header, events, atMs }: Changes): void {
    for (const [i, { type, kv }] of events.entries()) {
      if (type === 'put' && parseLockRequest(kv)?.name === this.#name)
        this.#lockRequests.set(text(kv.key), kv);
      else this.#lockRequests.delete(text(kv.key));
      // Between the events of one revision, the queue has no valid holder.
      if (events[i + 1]?.kv.modRevision !== kv.modRevision)
        this.tenures.observe(this.#findHolders(header), atMs);
    }
  }

  /** The key of a former waiter may tell only when it joined, which is not when it began to hold. */
  #findHolders(header: Header): LockRequest[] {
    const { holders = [], waiters = [] } = findQueues(this.#lockRequests.values(), header)[0] ?? {};
    const hasWaited = ({ token }: LockRequest): boolean => this.#waited.has(token);
    this.#waited = new Set([...holders.filter(hasWaited), ...waiters].map(({ token }) => token));
    return holders.map((lockRequest) =>
      hasWaited(lockRequest) && lockRequest.heldSinceMs === lockRequest.sinceMs
        ? { ...lockRequest, heldSinceMs: undefined }
        : lockRequest,
    );
  }
}
