/**
 * The contract of a backend. A backend keeps sessions, a queue of lock requests for each name, and small records.
 * `local/machine.ts` states the rules as code, and the conformance suite compares every backend with it.
 *
 * Requests and answers are JSON. Text is well-formed, has no NUL, and sorts by its UTF-8 bytes.
 *
 * Operations and reads are linearizable. A durable backend shows no change before that change is durable.
 *
 * Any request may be lost, repeated or late. The client repeats a request after an error for which `isTransient` holds.
 * The client aborts `signal` when it has given up on an answer.
 *
 * A loss of data begins a new epoch. The sessions of older epochs get no more grants, and can only end. The names
 * that they hold stay taken until then, so that their holders still stop first. Every operation on such a hold answers
 * `not-held`, except `break`.
 *
 * A backend that may have forgotten holders grants nothing for a while. A queue can then have waiters and no holder.
 *
 * A backend never keeps the process running by itself. The client does that while a call is open.
 */
import { type ErrorCode, HoldfastError } from '../model/errors.ts';
import type { SignedToken } from '../model/signed-token.ts';
import type { Token } from '../model/token.ts';

export interface Backend extends AsyncDisposable {
  /** @beta */
  readonly properties: Properties;

  /**
   * Opens a session. The backend chooses the id and never reuses it, so a late copy of the request only makes an empty
   * session. A full store still opens sessions, so that an operator can free space. It may limit the number of empty
   * sessions, and may allow them only `break` and deletes that expect a version. Errors: `no-space`.
   * @beta
   */
  open(request: SessionRequest, signal?: AbortSignal): Promise<OpenedSession>;

  /**
   * Restarts the TTL of a session. Any process may call it, and it must not wait behind batches. Errors:
   * `session-lost`, which is final.
   * @beta
   */
  renew(session: SessionId, signal?: AbortSignal): Promise<void>;

  /**
   * Ends a session with its lock requests and ephemeral records, as its expiry does. Any process may call it, also repeatedly.
   * @beta
   */
  end(session: SessionId, signal?: AbortSignal): Promise<void>;

  /**
   * Applies operations once, in order, and returns a result for each. An operation is atomic; the batch is not. The
   * opener of the session repeats a batch unchanged until it is answered, and only then sends the next. A copy of the
   * last batch gets the same results, perhaps with later notices.
   *
   * Errors: `session-lost` if the session has ended, and for a batch with any other number, which changes nothing.
   * The outcome is `rejected` only if this call has applied nothing. An error that is not transient costs the client its
   * session, so the fault of one operation is a result: `rejected`.
   * @beta
   */
  apply(batch: Batch, signal?: AbortSignal): Promise<readonly Result[]>;

  /**
   * Streams the notices of a session's present lock requests to the client that opened it. The stream may omit notices that
   * were in a result. Notices may repeat, and may overtake results. The stream throws if it may have missed a notice,
   * and the client then opens it again.
   *
   * A backend that must poll does so only while a lock request waits. Otherwise it finds ended lock requests at the next renewal.
   * Errors: `session-lost`.
   * @beta
   */
  notices(session: SessionId, signal: AbortSignal): AsyncIterable<readonly Notice[]>;

  /** Reads the queues that match the query and are not empty. Each queue is one snapshot. Reads need no session. @beta */
  queues(query: Query, signal?: AbortSignal): Promise<Page<Queue>>;

  /** Reads the records that match the query. Each page is one snapshot. @beta */
  records(query: Query, signal?: AbortSignal): Promise<Page<StoredRecord>>;

  /**
   * Streams the holders of a name, now and after changes. It also yields when a lock request begins to wait in a queue that had
   * no waiters. The stream may skip and repeat states. All streams end when `signal` aborts.
   * @beta
   */
  followHolders(name: string, signal: AbortSignal): AsyncIterable<readonly LockRequest[]>;

  /**
   * Streams all records with a prefix, and then their changes. The stream throws if it cannot go on, and the client
   * then opens it again.
   * @beta
   */
  followRecords(prefix: string, signal: AbortSignal): AsyncIterable<RecordUpdate>;

  /** @beta */
  status(signal?: AbortSignal): Promise<Status>;

  /**
   * Begins a new epoch after a restore, a copy or an adoption. It does nothing unless the present epoch is `after`,
   * so it is safe to repeat.
   * @beta
   */
  beginEpoch(request: EpochRequest, signal?: AbortSignal): Promise<Status>;

  /** Signs the token of an exclusive holder. Only on Holdfast servers. Errors: `lock-lost`, `unsupported`. @beta */
  signToken?(session: SessionId, hold: Hold, signal?: AbortSignal): Promise<SignedToken>;

  /**
   * Tells in which PostgreSQL database the backend is. A guard of the same database can then take names with its
   * transactions.
   * @beta
   */
  locate?(): Promise<BackendLocation | undefined>;

  /**
   * Closes the connections at once; the next request opens them again. A serverless client calls it when it has no
   * session, request or stream.
   * @beta
   */
  disconnect?(): void;

  /** Closes the connection without ending any sessions. Calls and streams then fail with `closed`. It's safe to call twice. */
  close(): Promise<void>;
}

/** @beta */
export interface BackendLocation {
  readonly backendId: string;
  readonly schema: string;
  /** The role of the backend's connections, quoted for SQL. */
  readonly role: string;
  /** Identifies the database and the present run of its server. */
  readonly server: string;
}

/** @beta */
export interface Properties {
  /** The name of the backend in messages, such as `memory` or `postgres`. */
  readonly name: string;
  /**
   * Whether primitives such as counters may keep their only copy of data in this backend. A backend that can lose
   * acknowledged writes while clients go on running says false, unless the user has accepted that risk.
   */
  readonly allowsPermanentRecords: boolean;
  /**
   * Whether each lock request needs its own session, because the backend renews and loses lock requests one by one, as with Kubernetes
   * Leases.
   */
  readonly hasSessionPerLockRequest?: boolean;
  /** Whether queues show only their holders, as with Kubernetes Leases. */
  readonly hasHiddenWaiters?: boolean;
  /**
   * Whether the backend passes the active trace on to its server. A client with a tracer then sends the requests of a call
   * in the caller's async context, and not in that of `connect`.
   */
  readonly canSendTraces?: boolean;
  /**
   * Returns how many of these operations the client may send at once, at least one. A backend sets it if a full batch
   * may be too much.
   */
  readonly batchLength?: (operations: readonly Operation[]) => number;
  /** A risk of this setup, with its remedy. `connect` logs it. */
  readonly warning?: string;
  /** With this code, a client that has no log emits `warning` as a process warning, once. */
  readonly warningCode?: string;
}

/**
 * The sizes that every backend must accept, so that a program that works on one backend works on all. The client checks
 * them.
 * @beta
 */
export const LIMITS = {
  /** The number of names in one lock request. */
  names: 32,
  /**
   * The number of keys in one query. It also limits a write: its `expect` and `changes` count once each, and its
   * `holds` twice.
   */
  items: 100,
  /** The length of a name or a key, in UTF-8. */
  keyBytes: 1_800,
  /** The number of operations in one batch. */
  operations: 256,
  /** The length of all text in one batch, in UTF-8. */
  batchBytes: 1_048_576,
} as const;

/** The backend chooses the id of a session. It has at most 64 characters. @beta */
export type SessionId = string;
/** The client chooses the id of a lock request, and never reuses it within a session. @beta */
export type LockRequestId = number;

/** Tells people who holds a lock. */
export interface Identity {
  readonly holder: string;
  readonly host: string;
  readonly pid: number;
}

/** @beta */
export interface SessionRequest {
  readonly ttlMs: number;
  /**
   * With `process`, the backend may end the session early, once the process that opened it and its child processes are
   * dead. With `ttl`, the session lasts until its TTL has passed.
   */
  readonly life: 'process' | 'ttl';
  readonly by: Identity;
  /** The prefix of all names and keys of the session. On etcd, the session's user may have no rights outside of it. */
  readonly namespace: string;
}

/** @beta */
export interface Origin {
  /**
   * The name of the backend's data. Guards remember it, and refuse tokens of other backends. Copies and backups keep
   * the name. It is absent if the user may not read it.
   */
  readonly backendId?: string | undefined;
  /** The id of the present epoch, which changes after a loss of data. These ids have no order. */
  readonly epoch: string;
}

/** @beta */
export interface OpenedSession extends Origin {
  readonly id: SessionId;
  /** The TTL that the backend has granted. It may be longer than the requested one. */
  readonly ttlMs: number;
}

/** @beta */
export interface Status extends Origin {
  /** An upper bound of all tokens and versions that the backend remembers, and of the `above` of each `beginEpoch`. */
  readonly lastToken: Token;
}

/** @beta */
export interface EpochRequest {
  /** The epoch that the new one replaces. */
  readonly after: string;
  /** All later tokens are above this one, and above the backend's last token. */
  readonly above: Token;
  /** Replaces the backend ID. */
  readonly backendId?: string | undefined;
}

/**
 * A name has one queue, in the order of tokens. The mode of a lock request says when it holds the name:
 * - An `exclusive` lock request holds it when all older lock requests are gone.
 * - A `shared` lock request holds it when all older lock requests are shared.
 * - A lock request with `permits` holds it when all older lock requests hold permits, and are fewer than its own `permits`.
 *   It then gets a free slot below that number.
 */
export type Mode = 'exclusive' | 'shared' | { readonly permits: number };

/** Identifies a lock request that holds a name, from any process. The generation counts how often it was moved. @beta */
export interface Hold {
  readonly name: string;
  readonly token: Token;
  readonly generation: number;
}

/** @beta */
export interface Batch {
  readonly session: SessionId;
  /** The batches of a session are numbered from 1, without gaps. */
  readonly number: number;
  readonly operations: readonly Operation[];
}

/** @beta */
export type Operation =
  | RequestOperation
  /** Releases a lock request, or ends its wait. The result is `done`, also for an unknown id and on a full store. */
  | { readonly type: 'release'; readonly id: LockRequestId }
  /** Replaces the value of a lock request that has one. The result is `done` or `not-held`. */
  | { readonly type: 'proclaim'; readonly id: LockRequestId; readonly value: string }
  /**
   * Moves a lock request with one name and no value to this session, and raises its generation by one. The former session sees
   * the lock request as ended. The result is `done` or `not-held`.
   */
  | { readonly type: 'move'; readonly id: LockRequestId; readonly hold: Hold }
  /**
   * Removes a holder from one queue, even a holder of an older epoch. The holder gets the note, unless a full store
   * drops it. The result is `done` or `not-held`.
   */
  | { readonly type: 'break'; readonly hold: Hold; readonly note: string }
  | WriteOperation;

/**
 * Joins the queues of all names at once, with one token that is above all earlier tokens of these names. Two lock requests
 * thus have the same order in every queue, and cannot deadlock. Each queue grants on its own. The result is `requested`
 * or `busy`.
 * @beta
 */
export interface RequestOperation {
  readonly type: 'request';
  readonly id: LockRequestId;
  /** The names must be distinct. A lock request of several names is `exclusive`, and has no value. */
  readonly names: readonly string[];
  readonly mode: Mode;
  /** If false, the lock request holds all its names at once, or joins no queue. */
  readonly wait: boolean;
  /** The value that a leader or a member of a group shows to other clients. */
  readonly value?: string | undefined;
}

/**
 * Applies all changes or none. The result is `not-held` if one of `holds` has ended, otherwise `conflict` if a version
 * differs from `expect`, and otherwise `written`. A full store must allow a write that only deletes, and may allow one
 * that shortens records.
 * @beta
 */
export interface WriteOperation {
  readonly type: 'write';
  /**
   * The versions that records must have. The client has read them in the epoch of this session. Version 0 stands for
   * a missing record.
   */
  readonly expect: readonly { readonly key: string; readonly version: Token }[];
  readonly holds: readonly Hold[];
  /** Each key occurs at most once among the changes. */
  readonly changes: readonly Change[];
}

/** @beta */
export interface Change {
  readonly key: string;
  /** `null` deletes the record. */
  readonly value: string | null;
  /** The record ends with the session of this batch. */
  readonly isEphemeral?: boolean | undefined;
}

/** Results contain no data of other sessions, so a backend can rebuild them after a lost answer. @beta */
export type Result =
  /** The lock request waits for the names that have no notice. */
  | { readonly type: 'requested'; readonly token: Token; readonly notices: readonly Notice[] }
  /** `version` is the new version of all records that the write has stored. It has no meaning if the write stored none. */
  | { readonly type: 'written'; readonly version: Token }
  | { readonly type: 'done' }
  /**
   * After these results and after `rejected`, nothing has changed, and no late copy of the operation will change
   * anything.
   */
  | { readonly type: 'busy' | 'not-held' | 'conflict' }
  /** The backend has refused this one operation, for example with `no-space` or `permission-denied`. */
  | { readonly type: 'rejected'; readonly code: ErrorCode; readonly message: string };

/**
 * Tells a session that one of its lock requests holds a name, or has ended. For each name, a lock request goes from waiting to `held`
 * to `ended`, and never back. The backend remembers `ended` until the release. `held` extends no deadline, so the client
 * checks the deadline of its session before the work starts.
 * @beta
 */
export type Notice = {
  readonly id: LockRequestId;
  readonly name: string;
} & (
  | {
      readonly state: 'held';
      readonly slot?: number | undefined;
      /** Replaces the token of the result. Kubernetes Leases need this, because their waiters have no token yet. */
      readonly token?: Token;
    }
  | { readonly state: 'ended'; readonly note?: string | undefined }
);

/**
 * A query lists distinct names or keys, and gets them in that order. Or it asks for a page of those with a prefix,
 * beginning behind `after`.
 * @beta
 */
export type Query = ExactQuery | PrefixQuery;

/** @beta */
export interface ExactQuery {
  readonly exactly: readonly string[];
  /** If false, a backend may leave out the waiters of the queues, which can be thousands. */
  readonly needsWaiters?: boolean;
}

/** @beta */
export interface PrefixQuery {
  readonly prefix: string;
  readonly after?: string | undefined;
  /** The largest number of items in the page. A shorter page need not be the last; see `hasMore`. */
  readonly limit: number;
}

/** @beta */
export interface Page<T> {
  readonly epoch: string;
  readonly items: readonly T[];
  readonly hasMore: boolean;
}

/** @beta */
export interface StoredRecord {
  readonly key: string;
  readonly value: string;
  /** The version rises each time the key is stored, also across deletes. A new epoch may raise it. */
  readonly version: Token;
}

/**
 * The newest state of the records that have changed. Updates may skip states, but never split a write or go back within
 * an epoch.
 * @beta
 */
export interface RecordUpdate {
  readonly epoch: string;
  /** Whether `records` replaces all records that the reader has. That is so in the first update, and after any gap. */
  readonly isWhole: boolean;
  readonly records: readonly StoredRecord[];
  readonly deleted: readonly string[];
}

/** @beta */
export interface Queue {
  readonly name: string;
  readonly holders: readonly LockRequest[];
  readonly waiters: readonly LockRequest[];
}

/** A lock request as others see it. Lock requests of etcd's own clients have no identity and no times. */
export interface LockRequest extends Partial<Identity> {
  /**
   * The token is 0 for a transaction that holds the name on PostgreSQL. Only `queues` shows such a holder, and `break`
   * ends it.
   */
  readonly token: Token;
  /** @beta */
  readonly generation: number;
  /** @beta */
  readonly session: SessionId;
  readonly mode: Mode;
  readonly slot?: number | undefined;
  readonly value?: string | undefined;
  /**
   * When the lock request joined the queue, and when it began to hold the name, in milliseconds since 1970. Both are only for
   * display.
   */
  readonly sinceMs?: number | undefined;
  readonly heldSinceMs?: number | undefined;
  /**
   * The time until the lock request's session expires. A backend must report it only for holders, in the answer to a query
   * with `exactly`.
   */
  readonly ttlLeftMs?: number | undefined;
}

/** Receives the error of each failed attempt to reach a backend, if the attempt will be repeated. @beta */
export type OnRetry = (error: HoldfastError) => void;

/** Whether a request may succeed when it is sent again. @beta */
export function isTransient(error: unknown): boolean {
  if (!HoldfastError.is(error)) return false;
  const { code } = error;
  return code === 'unavailable' || code === 'deadline-exceeded' || code === 'resource-exhausted';
}

/** @beta */
export function sessionEnded(session: SessionId): HoldfastError {
  return new HoldfastError('session-lost', `the session ${session} has ended at the backend`);
}
