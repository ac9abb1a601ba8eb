/**
 * The operations that the lock backend needs from etcd. `client/kv.ts` implements them over gRPC,
 * and tests substitute an in-memory fake so that they can control time and inject faults.
 *
 * The data model is etcd's. Each committed change gets the next revision. A key has a create
 * revision, a mod revision, a version, and a lease. We add one thing, the epoch number, which
 * increases when the cluster is restored from a backup (see `client/epoch/epoch.ts`).
 *
 * These rules apply to every operation:
 * - Reads are linearizable.
 * - Failures are `HoldfastError`s. `outcome: 'rejected'` means that nothing changed. `'unknown'`
 *   means that the change may have happened, because the response was lost, the deadline passed, or
 *   the caller aborted a request in progress.
 * - A write whose outcome is unknown is never retried at this level. The backend does retry it,
 *   because the backend can check whether the write was applied.
 */

import type { Token } from 'holdfast';
import type { Lease, LeaseRequest } from './lease.ts';
import type { Header, LeaseId, TxnRequest, TxnResult } from './transaction.ts';
import type { WatchBatch, WatchRequest } from './watch.ts';

export interface CallOptions {
  /** Stops waiting for the response. A write that was already sent may still be applied. */
  readonly signal?: AbortSignal | undefined;
}

export interface TxnOptions extends CallOptions {
  /** Rejects the transaction with `compacted` if the epoch number is now higher than this one. */
  readonly readInEpoch?: number | undefined;
}

export interface RaiseOptions extends CallOptions {
  /** All later revisions get fencing tokens higher than this one. */
  readonly above?: Token | undefined;
}

/** The cluster's limits, which decide how many operations the backend puts in one transaction. */
export interface Capabilities {
  /** Larger requests are rejected with `request-too-large`. */
  readonly requestBytesMax: number;
  /** Transactions with more operations are rejected with `request-too-large`. */
  readonly operationsMax: number;
  /** Whether etcd may skip this user's permission checks in nested transactions (CVE-2026-33343). */
  readonly skipsNestedPermissions: boolean;
}

export interface Kv extends AsyncDisposable {
  readonly capabilities: Capabilities;

  /**
   * Evaluates the comparisons and then runs one branch atomically, in one revision. A single read
   * or write is a transaction with one operation. Throws `compacted` or `future-revision` if a
   * requested revision isn't available, and `lease-not-found`, `request-too-large`, or `no-space`.
   */
  txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult>;

  /**
   * Yields an empty batch once the watch is established, and then every change in revision order.
   * The iteration only ends by throwing, for example when `signal` aborts. `compacted` means that
   * changes may be missing, so the caller has to read the keys again.
   */
  watch(request: WatchRequest, signal: AbortSignal): AsyncIterable<WatchBatch>;

  /** Creates a lease. Throws `no-space` if etcd is full. */
  grantLease(request: LeaseRequest, options?: CallOptions): Promise<Lease>;

  /** Renews a lease to its full TTL. Throws `lease-not-found`. */
  keepAlive(id: LeaseId, options?: CallOptions): Promise<Lease>;

  /** Revokes a lease and deletes its keys. Throws `lease-not-found`. */
  revokeLease(id: LeaseId, options?: CallOptions): Promise<Header>;

  /** Reads how much time a lease has left. Throws `lease-not-found`. */
  leaseInfo(id: LeaseId, options?: CallOptions): Promise<Lease>;

  /**
   * Raises the epoch number to at least `epochNumber`, and never lowers it. Throws
   * `invalid-argument` if that number or `above` is too high.
   */
  raiseEpoch(epochNumber: number, options?: RaiseOptions): Promise<Header>;

  /** Fails all calls and watches with `closed`, and disconnects. It's safe to call twice. */
  close(): Promise<void>;
}
