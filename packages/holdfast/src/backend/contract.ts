/**
 * The contract that every lock backend implements. A backend stores sessions, a queue of lock
 * requests for each lock name, and small key-value records. `local/machine.ts` is the reference
 * implementation, and the conformance suite compares every backend with it.
 *
 * Requests and responses are JSON. Strings are well-formed Unicode, never contain NUL, and sort by
 * their UTF-8 bytes.
 *
 * Operations and reads are linearizable. A durable backend never exposes a change before that
 * change is durable.
 *
 * Any request may be lost, duplicated, or delayed. The client retries errors for which
 * `isTransient` returns true, and aborts `signal` when it stops waiting for a response.
 *
 * When a backend loses data, such as in a restore, it starts a new epoch. Sessions from older
 * epochs aren't granted any more locks and can only expire or be ended. Until then, their locks
 * stay taken, so that each old holder stops before a new one starts. Every operation on such a lock
 * returns `not-held`, except `break`.
 *
 * If a backend may have lost track of some holders, it stops granting locks for a while. During
 * that time, a queue can have waiters but no holder.
 *
 * A backend never keeps the process alive on its own. The client does that while a call is pending.
 */
import { type ErrorCode, HoldfastError } from '../model/errors.ts';
import type { Token } from '../model/token.ts';

export interface Backend extends AsyncDisposable {
  /** @beta */
  readonly properties: Properties;

  /**
   * Opens a session. The backend chooses the ID and never reuses it, so a delayed duplicate of this
   * request only creates an extra, empty session.
   *
   * A full store still opens sessions, because an operator needs one to free up space. It may
   * restrict those sessions to `break` and to deletes that expect a version. It may also limit the
   * number of empty sessions, and throw `no-space` beyond that limit.
   * @beta
   */
  open(request: SessionRequest, signal?: AbortSignal): Promise<OpenedSession>;

  /**
   * Resets a session's TTL. Any process may call this, and it must never wait behind batches.
   * Throws `session-lost` if the session is gone, which is permanent.
   * @beta
   */
  renew(session: SessionId, signal?: AbortSignal): Promise<void>;

  /**
   * Ends a session as if it had expired, removing its lock requests and ephemeral records. Any
   * process may call this, and it's safe to call more than once.
   * @beta
   */
  end(session: SessionId, signal?: AbortSignal): Promise<void>;

  /**
   * Applies a batch of operations once, in order, and returns a result for each. Each operation is
   * atomic, but the batch as a whole isn't.
   *
   * The client that opened the session resends a batch unchanged until it gets a response, and only
   * then sends the next batch. A duplicate of the last batch returns the same results, though
   * possibly with newer notices.
   *
   * Throws `session-lost` if the session is gone. It also throws `session-lost`, without changing
   * anything, if the batch number is neither the last number nor the next. An error's outcome may
   * be `rejected` only if this call applied nothing.
   *
   * The client gives up its session after any error that isn't transient. If only one operation
   * fails, return a `rejected` result for it instead of throwing.
   * @beta
   */
  apply(batch: Batch, signal?: AbortSignal): Promise<readonly Result[]>;

  /**
   * Streams notices about a session's current lock requests to the client that opened the session.
   * The stream may omit notices that `apply` already returned. Notices may be duplicated, and may
   * arrive before the corresponding result. If the stream may have missed a notice, it throws, and
   * the client reopens it.
   *
   * A backend that relies on polling only polls while a lock request is waiting. The rest of the
   * time, it discovers ended lock requests at the next renewal.
   *
   * Throws `session-lost` if the session is gone.
   * @beta
   */
  notices(session: SessionId, signal: AbortSignal): AsyncIterable<readonly Notice[]>;

  /**
   * Reads the non-empty queues that match the query. Each queue is a consistent snapshot. Reads
   * don't require a session.
   * @beta
   */
  queues(query: Query, signal?: AbortSignal): Promise<Page<Queue>>;

  /** Reads the records that match the query. Each page is a consistent snapshot. @beta */
  records(query: Query, signal?: AbortSignal): Promise<Page<StoredRecord>>;

  /**
   * Yields a lock's current holders, and yields again whenever they change or the queue gets its
   * first waiter. The stream may skip or repeat states. Like every stream, it finishes when
   * `signal` aborts.
   * @beta
   */
  followHolders(name: string, signal: AbortSignal): AsyncIterable<readonly LockRequest[]>;

  /**
   * Yields all records under a prefix, and then streams changes to them. If the stream can't
   * continue, it throws, and the client reopens it.
   * @beta
   */
  followRecords(prefix: string, signal: AbortSignal): AsyncIterable<RecordUpdate>;

  /** @beta */
  status(signal?: AbortSignal): Promise<Status>;

  /**
   * Starts a new epoch after the store is restored, copied, or adopted. It's safe to retry, because
   * it does nothing unless the current epoch is `request.after`.
   * @beta
   */
  beginEpoch(request: EpochRequest, signal?: AbortSignal): Promise<Status>;

  /**
   * Identifies the PostgreSQL database that the backend lives in. A guard on the same database can
   * then use its transactions as locks.
   * @beta
   */
  locate?(): Promise<BackendLocation | undefined>;

  /**
   * Closes the connections immediately, and lets the next request reopen them. A serverless client
   * calls this when it has no open sessions, requests, or streams.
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
  /** The role that the backend connects as, quoted for SQL. */
  readonly role: string;
  /** Identifies the database and its running server. The value changes when the server restarts. */
  readonly server: string;
}

/** @beta */
export interface Properties {
  /** The backend's name as it appears in messages, such as `memory` or `postgres`. */
  readonly name: string;
  /**
   * Whether primitives such as counters may store their only copy of data in this backend. Set it
   * to false if the backend can lose acknowledged writes while clients keep running, unless the
   * user has accepted that risk.
   */
  readonly allowsPermanentRecords: boolean;
  /** Explains why `allowsPermanentRecords` is false. Without it, errors describe Redis's `acceptLoss` option. */
  readonly permanentRecordsProblem?: string;
  /**
   * How many of a session's requests may wait in one lock's queue. The client keeps any others in
   * memory until there's room. Set it if a long queue slows the backend down.
   */
  readonly waitersMax?: number;
  /**
   * Whether each lock request needs its own session. This applies to backends that renew and lose
   * locks individually, such as Kubernetes Leases.
   */
  readonly hasSessionPerLockRequest?: boolean;
  /** Whether queues list only holders and omit waiters, as with Kubernetes Leases. */
  readonly hasHiddenWaiters?: boolean;
  /**
   * Whether the backend propagates the active trace to its server. If it does, a client with a
   * tracer sends each request in the caller's async context, instead of the context that `connect`
   * was called in.
   */
  readonly canSendTraces?: boolean;
  /**
   * Returns how many of these operations the client may send in one batch, which must be at least
   * one. Define it if a full-size batch could be too large for the backend.
   */
  readonly batchLength?: (operations: readonly Operation[]) => number;
  /** The directory backend's absolute path. @internal */
  readonly directory?: string;
  /** Describes a risk in this setup and how to fix it. `connect` logs the warning. */
  readonly warning?: string;
  /**
   * If set, a client without a logger emits `warning` once, as a process warning with this code.
   */
  readonly warningCode?: string;
}

/**
 * The sizes that every backend must accept, so that programs are portable between backends. The
 * client enforces these limits.
 * @beta
 */
export const LIMITS = {
  /** Maximum number of lock names in one lock request. */
  names: 32,
  /**
   * Maximum number of keys in one query, and of items in one write. In a write, each entry in
   * `expect` or `changes` counts as one item, and each entry in `holds` counts as two.
   */
  items: 100,
  /** Maximum length of a lock name or record key, in UTF-8 bytes. */
  keyBytes: 1_800,
  /** Maximum number of operations in one batch. */
  operations: 256,
  /** Maximum combined length of all strings in one batch, in UTF-8 bytes. */
  batchBytes: 1_048_576,
} as const;

/** A session ID of up to 64 characters, chosen by the backend. @beta */
export type SessionId = string;
/** A lock request's ID. The client chooses it and never reuses it within a session. @beta */
export type LockRequestId = number;

/** A human-readable description of who holds a lock. */
export interface Identity {
  readonly holder: string;
  readonly host: string;
  readonly pid: number;
}

/** @beta */
export interface SessionRequest {
  readonly ttlMs: number;
  /**
   * With `process`, the backend may end the session early once the process that opened it and all
   * its child processes are dead. With `ttl`, the session outlives the process until its TTL
   * expires.
   */
  readonly life: 'process' | 'ttl';
  readonly by: Identity;
  /**
   * The prefix shared by all lock names and keys that the session uses. On etcd, the session's user
   * might not have any permissions outside this prefix.
   */
  readonly namespace: string;
}

/** @beta */
export interface Origin {
  /**
   * Identifies the backend's data, and is preserved in copies and backups. Guards store this ID and
   * reject tokens from other backends. It's undefined if the user doesn't have permission to read
   * it.
   */
  readonly backendId?: string | undefined;
  /** The current epoch's ID, which changes after data loss. Epoch IDs aren't ordered. */
  readonly epoch: string;
}

/** @beta */
export interface OpenedSession extends Origin {
  readonly id: SessionId;
  /** The TTL that the backend granted, which may be longer than requested. */
  readonly ttlMs: number;
}

/** @beta */
export interface Status extends Origin {
  /**
   * An upper bound on every token and record version that the backend knows about, and on every
   * `above` value passed to `beginEpoch`.
   */
  readonly lastToken: Token;
}

/** @beta */
export interface EpochRequest {
  /** The epoch being replaced. */
  readonly after: string;
  /** All future tokens will be higher than both this value and the backend's last token. */
  readonly above: Token;
  /** Replaces the backend ID. */
  readonly backendId?: string | undefined;
}

/**
 * Determines when a lock request is granted. Each lock has one queue, ordered by token.
 * - An `exclusive` request is granted once all older requests are gone.
 * - A `shared` request is granted once all older requests still in the queue are shared.
 * - A request with `permits` is granted once all older requests hold permits and there are fewer
 *   than `permits` of them. It's assigned a free slot number below `permits`.
 */
export type Mode = 'exclusive' | 'shared' | { readonly permits: number };

/**
 * Identifies a granted lock request in a way that any process can use. `generation` counts how many
 * times the request has moved between sessions.
 * @beta
 */
export interface Hold {
  readonly name: string;
  readonly token: Token;
  readonly generation: number;
}

/** @beta */
export interface Batch {
  readonly session: SessionId;
  /** The batch's sequence number within its session. Numbers start at 1 and have no gaps. */
  readonly number: number;
  readonly operations: readonly Operation[];
}

/** @beta */
export type Operation =
  | RequestOperation
  /**
   * Releases a lock or cancels a waiting request. The result is `done`, even if the ID is unknown
   * or the store is full.
   */
  | { readonly type: 'release'; readonly id: LockRequestId }
  /** Updates a lock request's existing value. The result is `done` or `not-held`. */
  | { readonly type: 'proclaim'; readonly id: LockRequestId; readonly value: string }
  /**
   * Moves a lock request to this session and increments its generation. The request must have one
   * name and no value. The previous session sees it as `ended`. The result is `done` or `not-held`.
   */
  | { readonly type: 'move'; readonly id: LockRequestId; readonly hold: Hold }
  /**
   * Forcibly removes a holder from one queue, even if the holder is from an older epoch. The holder
   * receives `note`, although a full store may drop the note. The result is `done` or `not-held`.
   */
  | { readonly type: 'break'; readonly hold: Hold; readonly note: string }
  | WriteOperation;

/**
 * Joins the queues for all of `names` atomically, with a single token that's higher than every
 * earlier token for those names. Any two requests are therefore in the same order in every queue,
 * so they can't deadlock. Each queue grants its lock independently. The result is `requested` or
 * `busy`.
 * @beta
 */
export interface RequestOperation {
  readonly type: 'request';
  readonly id: LockRequestId;
  /** Distinct lock names. A request for several names must be `exclusive` and have no value. */
  readonly names: readonly string[];
  readonly mode: Mode;
  /** If false, the request either acquires every lock immediately or doesn't join any queue. */
  readonly wait: boolean;
  /** A value that a leader or group member publishes to other clients. */
  readonly value?: string | undefined;
}

/**
 * Applies all changes atomically. The result is `not-held` if any lock in `holds` is no longer
 * held. Otherwise, it's `conflict` if a version doesn't match `expect`, and `written` on success.
 *
 * A full store must accept writes that only delete records, and may accept writes that shrink them.
 * @beta
 */
export interface WriteOperation {
  readonly type: 'write';
  /**
   * The version that each record must have, as the client read it during this session's epoch.
   * Version 0 means that the record must not exist.
   */
  readonly expect: readonly { readonly key: string; readonly version: Token }[];
  readonly holds: readonly Hold[];
  /** The changes to apply. Each key may appear only once. */
  readonly changes: readonly Change[];
}

/** @beta */
export interface Change {
  readonly key: string;
  /** `null` deletes the record. */
  readonly value: string | null;
  /** Whether to delete the record when this batch's session ends. */
  readonly isEphemeral?: boolean | undefined;
}

/**
 * The result of one operation. Results never include data from other sessions, so a backend can
 * reconstruct them if a response is lost.
 * @beta
 */
export type Result =
  /** The request is still waiting for any name that isn't listed in `notices`. */
  | { readonly type: 'requested'; readonly token: Token; readonly notices: readonly Notice[] }
  /** `version` is the new version of every record written. Ignore it if none were written. */
  | { readonly type: 'written'; readonly version: Token }
  | { readonly type: 'done' }
  /**
   * These results, like `rejected`, guarantee that nothing changed and that a delayed duplicate of
   * the operation won't change anything either.
   */
  | { readonly type: 'busy' | 'not-held' | 'conflict' }
  /** The backend rejected just this operation, such as with `no-space` or `permission-denied`. */
  | { readonly type: 'rejected'; readonly code: ErrorCode; readonly message: string };

/**
 * Tells a session that one of its lock requests was granted or is no longer in the queue. For each
 * name, a request moves from waiting to `held` to `ended`, and never backward. The backend retains
 * the `ended` state until the request is released.
 *
 * A `held` notice doesn't extend any deadline, so the client checks its session's deadline before
 * running the callback.
 * @beta
 */
export type Notice = {
  readonly id: LockRequestId;
  readonly name: string;
} & (
  | {
      readonly state: 'held';
      readonly slot?: number | undefined;
      /**
       * Overrides the token in the result. Kubernetes Leases need this, because a waiter doesn't
       * get its token until it's granted the lock.
       */
      readonly token?: Token;
    }
  | { readonly state: 'ended'; readonly note?: string | undefined }
);

/**
 * Selects queues or records. An exact query lists distinct names or keys, and results come back in
 * the same order. A prefix query returns one page of matches, starting after `after`.
 * @beta
 */
export type Query = ExactQuery | PrefixQuery;

/** @beta */
export interface ExactQuery {
  readonly exactly: readonly string[];
  /** If false, the backend may omit waiters, since a queue can have thousands of them. */
  readonly needsWaiters?: boolean;
}

/** @beta */
export interface PrefixQuery {
  readonly prefix: string;
  readonly after?: string | undefined;
  /** Maximum number of items to return. A short page isn't always the last, so check `hasMore`. */
  readonly limit: number;
}

/** @beta */
export interface Page<T> {
  readonly epoch: string;
  readonly items: readonly T[];
  readonly hasMore: boolean;
  /**
   * Describes any locks that a prefix query can't list, such as PostgreSQL transaction locks with
   * very long names. Each entry is a clause for people to read, and every page repeats them.
   */
  readonly unlisted?: readonly string[];
}

/** @beta */
export interface StoredRecord {
  readonly key: string;
  readonly value: string;
  /**
   * Increases every time the key is written, even if it was deleted in between. Starting a new
   * epoch may also increase it.
   */
  readonly version: Token;
}

/**
 * The latest state of the records that changed. Updates may skip intermediate states, but they
 * never show only part of a write, and never go backward within an epoch.
 * @beta
 */
export interface RecordUpdate {
  readonly epoch: string;
  /**
   * Whether `records` is a full snapshot that replaces everything the reader has. This is true for
   * the first update and after any gap in the stream.
   */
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

/**
 * A lock request as other clients see it. Requests made by native etcd clients don't have an
 * identity or timestamps.
 */
export interface LockRequest extends Partial<Identity> {
  /**
   * The fencing token, or 0 if the holder is a PostgreSQL transaction acting as its own lock. Such
   * holders appear only in `queues`, and `break` terminates them.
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
   * `sinceMs` is when the request joined the queue, and `heldSinceMs` is when it was granted. Both
   * are Unix timestamps in milliseconds, meant for display only.
   */
  readonly sinceMs?: number | undefined;
  readonly heldSinceMs?: number | undefined;
  /**
   * Time remaining until the request's session expires. Backends are only required to report it for
   * holders, and only in response to an exact query.
   */
  readonly ttlLeftMs?: number | undefined;
}

/** Called with the error whenever an attempt to reach a backend fails and will be retried. @beta */
export type OnRetry = (error: HoldfastError) => void;

/** Returns whether a request that failed with this error might succeed if retried. @beta */
export function isTransient(error: unknown): boolean {
  if (!HoldfastError.is(error)) return false;
  const { code } = error;
  return code === 'unavailable' || code === 'deadline-exceeded' || code === 'resource-exhausted';
}

/** @beta */
export function sessionEnded(session: SessionId): HoldfastError {
  return new HoldfastError(
    'session-lost',
    `Session ${session} is no longer active on the lock backend.`,
  );
}
