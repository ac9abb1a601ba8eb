/**
 * The in-memory lease table, with a timer queue for deadlines. The caller passes in the current
 * time.
 *
 * A renewal normally only updates memory, so a lease gets its full TTL back after a restart. The
 * exception is a lease with a stored countdown (`mustStoreRenewal`), which a renewal has to replace
 * in the store first. We store a countdown on restart, and whenever half of the stored time passes
 * without a renewal.
 */
import { IdMap } from '../../base/id-map.ts';
import type { LeaseId } from '../model/transaction.ts';
import { type Steps, sortInSteps } from './steps.ts';

export interface Lease {
  readonly id: LeaseId;
  readonly ttlMs: number;
  /** The lease ends when the clock reaches this time. */
  deadlineMs: number;
  /** The remaining time in the store, which a restart would use. */
  storedMs: number;
  /** The store has a countdown for this lease, which a renewal must replace first. */
  mustStoreRenewal: boolean;
  /** The grant is durable. Before that, no answer shows the lease. */
  durable: boolean;
  /** Whether revocation has started. From then on, all renewals fail. */
  ending: boolean;
  /**
   * The number of renewals being stored. We don't store the remaining time while any are pending,
   * because that would undo them.
   */
  renewing: number;
}

/** The time at which a lease must be checked: its deadline, or when its remaining time should be stored. */
interface Timer {
  readonly atMs: number;
  readonly lease: Lease;
}

/** The approximate memory of a lease in addition to its record in the store. */
const LEASE_BYTES = 320;
/** A shorter remaining time is not stored. */
const REMAINDER_MS_MIN = 1_000;
/** Timers of removed leases are purged when they outnumber the leases by this many. */
const STALE_MAX = 1_000;

export class LeaseTable {
  readonly #leases = new IdMap<LeaseId, Lease>();
  readonly #timers: Timer[] = [];

  get size(): number {
    return this.#leases.size;
  }

  /** The approximate memory of all leases. */
  get bytes(): number {
    return this.#leases.size * LEASE_BYTES;
  }

  has(id: LeaseId): boolean {
    const lease = this.#leases.get(id);
    return lease !== undefined && !lease.ending;
  }

  /** Whether the id is in use, possibly by a lease that is ending. */
  taken(id: LeaseId): boolean {
    return this.#leases.has(id);
  }

  get(id: LeaseId): Lease | undefined {
    return this.#leases.get(id);
  }

  /** `isRestored`: the lease was loaded from the store, so it is durable. */
  add(id: LeaseId, ttlMs: number, remainingMs: number, nowMs: number, isRestored: boolean): Lease {
    const lease: Lease = {
      id,
      ttlMs,
      deadlineMs: nowMs + remainingMs,
      storedMs: remainingMs,
      mustStoreRenewal: isRestored,
      durable: isRestored,
      ending: false,
      renewing: 0,
    };
    this.#leases.set(id, lease);
    this.#setTimer(lease, nowMs);
    return lease;
  }

  remove(id: LeaseId): void {
    this.#leases.delete(id);
    if (this.#timers.length < 2 * this.#leases.size + STALE_MAX) return;
    for (const item of this.#timers.splice(0)) {
      if (this.#leases.get(item.lease.id) === item.lease) this.#push(item);
    }
  }

  /** The number of renewals that came with less than a third of the TTL left. */
  renewedLate = 0;

  renew(lease: Lease, nowMs: number): void {
    if (lease.deadlineMs - nowMs < lease.ttlMs / 3) this.renewedLate++;
    lease.deadlineMs = nowMs + lease.ttlMs;
  }

  /** When to call `due` next; `undefined` if there is no lease. */
  nextAtMs(): number | undefined {
    return this.#timers[0]?.atMs;
  }

  /**
   * Returns at most `limit` leases that need work. `ended` must be revoked. For `toStore` the remaining time
   * must be stored.
   */
  due(nowMs: number, limit: number): { ended: Lease[]; toStore: Lease[] } {
    const ended: Lease[] = [];
    const toStore: Lease[] = [];
    while (ended.length + toStore.length < limit) {
      const next = this.#timers[0];
      if (!next || next.atMs > nowMs) break;
      this.#pop();
      const { lease } = next;
      if (this.#leases.get(lease.id) !== lease || lease.ending) continue;
      if (nowMs >= lease.deadlineMs) {
        lease.ending = true;
        ended.push(lease);
        continue;
      }
      const remainingMs = lease.deadlineMs - nowMs;
      const isDue = lease.renewing === 0 && remainingMs <= nextRemainderMs(lease);
      if (isDue && remainingMs >= REMAINDER_MS_MIN) {
        lease.storedMs = Math.ceil(remainingMs);
        lease.mustStoreRenewal = true;
        toStore.push(lease);
      }
      this.#setTimer(lease, nowMs);
    }
    return { ended, toStore };
  }

  /** The ids of all durable leases, soonest expiry first. */
  *ids(): Steps<LeaseId[]> {
    const durable = [...this.#leases.values()].filter((lease) => lease.durable);
    const sorted = yield* sortInSteps(
      durable,
      (a, b) => a.deadlineMs - b.deadlineMs || (a.id < b.id ? -1 : 1),
    );
    return sorted.map((lease) => lease.id);
  }

  /** Sets the timer of a lease. A renewal does not move it; `due` sets it again when it fires. */
  #setTimer(lease: Lease, nowMs: number): void {
    const remainderMs = nextRemainderMs(lease);
    const storeAtMs = lease.deadlineMs - remainderMs;
    const worthStoring = remainderMs >= REMAINDER_MS_MIN && storeAtMs > nowMs;
    this.#push({ atMs: worthStoring ? storeAtMs : lease.deadlineMs, lease });
  }

  #push(item: Timer): void {
    const heap = this.#timers;
    let at = heap.push(item) - 1;
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (heap[parent]!.atMs <= item.atMs) break;
      heap[at] = heap[parent]!;
      at = parent;
    }
    heap[at] = item;
  }

  #pop(): void {
    const heap = this.#timers;
    const item = heap.pop()!;
    if (heap.length === 0) return;
    let at = 0;
    for (;;) {
      let child = at * 2 + 1;
      if (child >= heap.length) break;
      if (child + 1 < heap.length && heap[child + 1]!.atMs < heap[child]!.atMs) child++;
      if (heap[child]!.atMs >= item.atMs) break;
      heap[at] = heap[child]!;
      at = child;
    }
    heap[at] = item;
  }
}

/** The remaining time is stored when it has fallen to this. */
function nextRemainderMs({ storedMs }: Lease): number {
  return storedMs / 2;
}
