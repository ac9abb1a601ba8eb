/** Finds the tenures of a name in the changes of its keys on a server. */

import { parseClaim } from '../../etcd/src/backend/data/claim.ts';
import { findQueues } from '../../etcd/src/backend/data/queues.ts';
import type { Header, KeyValue } from '../../etcd/src/kv/model/transaction.ts';
import type { Claim } from '../../holdfast/src/backend/contract.ts';
import { text } from '../../holdfast/src/base/bytes.ts';
import type { Token } from '../../holdfast/src/model/token.ts';
import type { Changes } from './changes.ts';
import { Tenures } from './tenures.ts';

export class KeyHistory {
  readonly tenures = new Tenures();
  readonly #name: string;
  readonly #claims = new Map<string, KeyValue>();
  /** The present claims that were seen waiting. */
  #waited = new Set<Token>();

  constructor(name: string) {
    this.#name = name;
  }

  apply({ header, events, atMs }: Changes): void {
    for (const [i, { type, kv }] of events.entries()) {
      if (type === 'put' && parseClaim(kv)?.name === this.#name) this.#claims.set(text(kv.key), kv);
      else this.#claims.delete(text(kv.key));
      // Between the events of one revision, the queue has no valid holder.
      if (events[i + 1]?.kv.modRevision !== kv.modRevision)
        this.tenures.observe(this.#findHolders(header), atMs);
    }
  }

  /** The key of a former waiter may tell only when it joined, which is not when it began to hold. */
  #findHolders(header: Header): Claim[] {
    const { holders = [], waiters = [] } = findQueues(this.#claims.values(), header)[0] ?? {};
    const hasWaited = ({ token }: Claim): boolean => this.#waited.has(token);
    this.#waited = new Set([...holders.filter(hasWaited), ...waiters].map(({ token }) => token));
    return holders.map((claim) =>
      hasWaited(claim) && claim.heldSinceMs === claim.sinceMs
        ? { ...claim, heldSinceMs: undefined }
        : claim,
    );
  }
}
