/**
 * The key-value contract that the server and the etcd backend build on: eleven operations on a
 * store with revisions.
 *
 * It follows etcd's data model. Each committed change gets the next revision. A key has a create
 * revision, a mod revision, a version, and a lease. A transaction evaluates its comparisons and
 * then runs one of two branches. A watch can resume from any revision that hasn't been compacted.
 * The suite in `packages/etcd/test/kv` verifies this contract.
 *
 * These rules apply to every operation:
 * - An acknowledged change is durable. No response, read, or event exposes a change that a power
 *   failure could undo.
 * - Reads are linearizable unless the request sets `serializable`.
 * - Failures are `HoldfastError`s. `outcome: 'rejected'` means that nothing changed. `'unknown'`
 *   means that the change may have happened, because the response was lost, the deadline passed, or
 *   the caller aborted a request in progress.
 * - A store never retries a write whose outcome is unknown. The etcd backend does, because it can
 *   first check whether the write was applied.
 */

import { HoldfastError, type Token } from 'holdfast';
import type { Bytes } from 'holdfast/internal';
import type { LeaseGrant, LeaseGrantRequest, LeaseInfo, LeaseRenewal } from './model/lease.ts';
import type { KeyRange } from './model/range.ts';
import type { AlarmName, KvMetricsSnapshot, Status } from './model/status.ts';
import type {
  Header,
  LeaseId,
  RangeRequest,
  RangeResult,
  Revision,
  TxnRequest,
  TxnResult,
} from './model/transaction.ts';
import type { Watch, WatchRequest } from './model/watch/watch.ts';

export type { KvMetricsSnapshot, Status };

/** Receives the error of each failed attempt to reach the server, if the attempt will be retried. */
export type OnRetry = (error: HoldfastError) => void;

/** The refusal of a call with `onlyIfCheap`. Compare it by identity. */
export const TOO_COSTLY: HoldfastError = new HoldfastError(
  'resource-exhausted',
  'This call is too expensive for onlyIfCheap. Retry without that option.',
);

export interface CallOptions {
  /** An abort ends the wait. A write in progress may still happen (`outcome: 'unknown'`). */
  readonly signal?: AbortSignal | undefined;
  /**
   * Refuses a write by throwing. An embedded kv calls it in the commit, immediately before it evaluates the
   * write, so that nothing can change in between. Other stores ignore it.
   */
  readonly authorize?: ((leases?: LeaseKeys) => void) | undefined;
  /**
   * An embedded kv refuses the call with `TOO_COSTLY`, and changes nothing, if it would read or replace more data
   * than it can in a fraction of a millisecond. Other stores ignore this.
   */
  readonly onlyIfCheap?: boolean | undefined;
}

export interface WatchOptions extends Pick<CallOptions, 'signal'> {
  /**
   * Watches in different groups don't wait for each other's events. On etcd, each group gets a
   * separate stream.
   */
  readonly group?: string | undefined;
}

/** The keys of leases at the moment of a write. */
export interface LeaseKeys {
  /** Returns the lease's first key in each range. Skips ranges in which the lease has no key. */
  firstKeys(lease: LeaseId, ranges: readonly KeyRange[]): readonly Bytes[];
}

export interface TxnOptions extends CallOptions {
  /** If the epoch number has risen above this one, the transaction is refused with `compacted`. Only if it attaches a lease. */
  readonly readInEpoch?: number | undefined;
}

export interface RaiseOptions extends CallOptions {
  /** The tokens of all later revisions are above this one. */
  readonly above?: Token | undefined;
}

/** The properties and limits of a kv. */
export interface Capabilities {
  /** A short name for messages: `memory`, `file`, `etcd`. */
  readonly name: string;
  /** The shortest TTL of a lease. Shorter ones are raised to it. */
  readonly leaseTtlMsMin: number;
  /** TTLs are rounded up to a multiple of this. */
  readonly leaseTtlMsStep: number;
  /** Longer keys are refused with `key-too-large`. A zero byte counts twice. */
  readonly keyBytesMax: number;
  /** Larger requests are rejected with `request-too-large`. */
  readonly requestBytesMax: number;
  /** More operations in one transaction are refused with `too-many-operations`. */
  readonly operationsMax: number;
  /** The server may not check the permissions of this client in nested transactions (CVE-2026-33343). */
  readonly skipsNestedPermissions?: boolean | undefined;
}

export interface Kv extends AsyncDisposable {
  readonly capabilities: Capabilities;

  /**
   * Reads a range. The epoch number in the header may be stale; `txn` returns the current one. Errors: `key-empty`,
   * `compacted`, `future-revision`.
   */
  range(request: RangeRequest, options?: CallOptions): Promise<RangeResult>;

  /**
   * Evaluates the comparisons and then runs one branch atomically, in one revision. A single put or
   * delete is a transaction with one operation. Throws the same errors as `range`, plus
   * `lease-not-found`, `key-not-found`, `value-provided`, `lease-provided`, `duplicate-key`,
   * `too-many-operations`, `request-too-large`, `key-too-large`, and `no-space`.
   */
  txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult>;

  /** Reports changes from a revision on. Errors arrive during the iteration; see `Watch`. */
  watch(request: WatchRequest, options?: WatchOptions): Watch;

  /** Grants a lease. Errors: `lease-exists`, `lease-ttl-too-large`, `no-space`. */
  grantLease(request: LeaseGrantRequest, options?: CallOptions): Promise<LeaseGrant>;

  /** Renews a lease to its full TTL. Errors: `lease-not-found` if the lease does not exist or is ending. */
  keepAlive(id: LeaseId, options?: CallOptions): Promise<LeaseRenewal>;

  /** Ends a lease and deletes its keys, in one revision unless they are very many. Errors: `lease-not-found`. */
  revokeLease(id: LeaseId, options?: CallOptions): Promise<Header>;

  /** Describes one lease. Errors: `lease-not-found`. */
  leaseInfo(id: LeaseId, options?: CallOptions & { readonly keys?: boolean }): Promise<LeaseInfo>;

  /**
   * Removes the revisions before `revision`. With `physical` it resolves when the space is free for new data.
   * Errors: `compacted`, `future-revision`.
   */
  compact(
    revision: Revision,
    options?: CallOptions & { readonly physical?: boolean },
  ): Promise<Header>;

  /**
   * Raises the epoch number to at least `epochNumber`; never lowers it. Used after a restore. Errors: `invalid-argument` beyond
   * the last epoch number, or if `above` would leave too few revisions.
   */
  raiseEpoch(epochNumber: number, options?: RaiseOptions): Promise<Header>;

  /** Revision, size and alarms of the store. */
  status(options?: CallOptions): Promise<Status>;

  /** Ends all watches with `closed` and releases all resources. Idempotent. */
  close(): Promise<void>;

  /** Synchronous operations; only in stores that have their data in this process. */
  readonly synchronous?: SynchronousKv;

  /**
   * The backend ID, if a Holdfast server provides it. Otherwise it is stored under
   * `BACKEND_ID_KEY`.
   */
  readonly backendId?: () => Promise<string | undefined>;

  /** Fails if a server hides data from this client that a copy of the store would need: its users and tenants. */
  checkCopy?(options?: CallOptions): Promise<void>;

  /**
   * Prepares for a faster next startup while still serving calls. `close` doesn't have to wait for
   * it. Never throws.
   */
  readonly prepareClose?: () => Promise<void>;

  /** Metrics of the store; absent if it is not in this process. */
  readonly metrics?: KvMetrics;

  /** Operations for administrators; absent if the store has its own tools for them. */
  readonly operator?: Operator;
}

/**
 * Synchronous operations, for servers that answer many requests in one turn of the event loop. Results and errors are
 * those of the asynchronous operation of the same name. `undefined` means that the answer would take too long;
 * call the asynchronous operation instead.
 */
export interface SynchronousKv {
  /** Takes at most a fraction of a millisecond. Always answers a single-key read or a count at the newest revision. */
  range(request: RangeRequest): RangeResult | undefined;
  keepAlive(id: LeaseId): LeaseRenewal | undefined;
}

/** The source of a kv's metrics. */
interface KvMetrics {
  read(): KvMetricsSnapshot;
  /**
   * Sets the listener for commits. It gets the milliseconds from the evaluation until the commit is durable.
   */
  onCommit(listener: (ms: number) => void): void;
}

export interface StoreHash {
  readonly hash: number;
  readonly revision: Revision;
  readonly compactRevision: Revision;
}

/** Operations for administrators. */
export interface Operator {
  /** The ids of all leases, soonest expiry first. */
  leases(): Promise<readonly LeaseId[]>;
  /**
   * Ends an alarm. An embedded store ends `no-space` by itself when space is free again, unless the alarm was
   * set with `arm`.
   */
  disarm(alarm: AlarmName): Promise<void>;
  /** Sets an alarm. */
  arm(alarm: AlarmName): Promise<void>;
  /** A checksum of all keys at `revision` (0: the newest). Stores with equal keys have equal checksums. */
  hash(revision?: Revision, options?: CallOptions): Promise<StoreHash>;
  /**
   * Streams a snapshot of one revision in the format that `restore` reads, without blocking writes.
   * The snapshot excludes past revisions and a server's private keys.
   */
  backup(): AsyncIterable<Uint8Array>;
}
