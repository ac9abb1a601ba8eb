/**
 * What an engine keeps: sessions, a queue of claims for each name, and small records. `local/machine.ts` states the
 * rules as code, and the conformance suite compares every engine with it.
 *
 * - Requests and answers are JSON. Text is well-formed, has no NUL, and sorts by its UTF-8 bytes.
 * - Operations and reads are linearizable. If `isDurable`, nothing is shown before it is durable.
 * - Any request may be lost, repeated or late. The client repeats it after an error for which `isTransient` holds. It
 *   aborts `signal` when it has given up on an answer.
 * - A loss of data begins a new history. Older sessions can then only end, and get no grants. What they hold stays
 *   taken until they end, so that holders still stop first, but it is `not-held` for everything except `break`.
 * - An engine that may have forgotten holders grants nothing for a while. A queue can then have waiters and no holder.
 * - An engine never keeps the process running by itself. The client does, while a call is open.
 */
import { type ErrorCode, HoldfastError } from '../model/errors.ts';
import type { SealedToken } from '../model/seal.ts';
import type { Token } from '../model/token.ts';

export interface Engine extends AsyncDisposable {
  readonly properties: Properties;

  /**
   * The engine chooses the id and never reuses it, so a late copy only makes an empty session. Works on a full store,
   * where the session may be good only for `break` and for deletes that expect a version. A full store may limit the
   * number of empty sessions. Errors: `no-space`.
   */
  open(request: SessionRequest, signal?: AbortSignal): Promise<OpenedSession>;

  /** Restarts the TTL, from any process. Does not queue behind batches. Errors: `session-lost`, for good. */
  renew(session: SessionId, signal?: AbortSignal): Promise<void>;

  /** Ends a session with its claims and records, as its expiry does. From any process; idempotent. */
  end(session: SessionId, signal?: AbortSignal): Promise<void>;

  /**
   * Applies operations once, in order, and returns a result for each. An operation is atomic; the batch is not. The
   * opener of the session repeats a batch unchanged until it is answered, and only then sends the next. A copy of the
   * last batch gets the same results, perhaps with later notices.
   *
   * Errors: `session-lost` if the session has ended, and for a batch with any other number, which changes nothing.
   * The outcome is `rejected` only if this call has applied nothing. An error that is not transient costs the client its
   * session, so the fault of one operation is a result: `refused`.
   */
  apply(batch: Batch, signal?: AbortSignal): Promise<readonly Result[]>;

  /**
   * For the opener of the session: all notices of its present claims, except perhaps those that were in a result. They
   * may repeat, and overtake results. Throws if it may have missed one; call it again. An engine that must poll does
   * so only while a claim waits, and otherwise finds ended claims at the next renewal. Errors: `session-lost`.
   */
  notices(session: SessionId, signal: AbortSignal): AsyncIterable<readonly Notice[]>;

  /** The queues that are not empty. Each of them is one snapshot. Reads need no session. */
  queues(query: Query, signal?: AbortSignal): Promise<Page<Queue>>;

  /** A page is one snapshot. */
  records(query: Query, signal?: AbortSignal): Promise<Page<StoredRecord>>;

  /** The holders of a name, now and after changes. It may skip and repeat states. Streams end when `signal` aborts. */
  followHolders(name: string, signal: AbortSignal): AsyncIterable<readonly Claim[]>;

  /** All records with a prefix, and then their changes. Throws if it cannot go on; call it again. */
  followRecords(prefix: string, signal: AbortSignal): AsyncIterable<RecordUpdate>;

  status(signal?: AbortSignal): Promise<Status>;

  /** For a restore, a copy or an adoption. Does nothing unless the present history is `after`. */
  beginHistory(request: HistoryRequest, signal?: AbortSignal): Promise<Status>;

  /** Signs the token of an exclusive holder. Only on Holdfast servers. Errors: `grant-lost`, `unsupported`. */
  seal?(session: SessionId, hold: Hold, signal?: AbortSignal): Promise<SealedToken>;

  /** Where an engine on PostgreSQL is. A guard of the same database can then take names with its transactions. */
  locate?(): Promise<EngineLocation | undefined>;

  /** Calls and streams then fail with `closed`. Ends no session. Idempotent. */
  close(): Promise<void>;
}

export interface EngineLocation {
  readonly authority: string;
  readonly schema: string;
  /** The role of its connections, quoted for SQL. */
  readonly role: string;
  /** Identifies the database and the present run of its server. */
  readonly server: string;
}

export interface Properties {
  /** For messages: `memory`, `directory`, `postgres`, `redis`, `etcd`. */
  readonly name: string;
  /** False if acknowledged writes can be lost while clients go on running. */
  readonly isDurable: boolean;
  /** Each claim needs a session of its own, because it is renewed and lost alone. For Kubernetes Leases. */
  readonly hasSessionPerClaim?: boolean;
  /** How many of these operations to send at once, at least one. For an engine that may be too slow for a full batch. */
  readonly batchLength?: (operations: readonly Operation[]) => number;
  /** A risk of this setup, with its remedy. `connect` logs it. */
  readonly warning?: string;
}

/** Every engine accepts this much, so a program that works on one works on all. The client checks it. */
export const LIMITS = {
  /** The names of a claim. */
  names: 32,
  /** The keys of a query. Also `expect`, `changes` and twice the `holds` of a write, together. */
  items: 100,
  /** Of a name or a key, in UTF-8. */
  keyBytes: 1_800,
  /** The operations of a batch. */
  operations: 256,
  /** All text of a batch, in UTF-8. */
  batchBytes: 1_048_576,
} as const;

/** At most 64 characters. */
export type SessionId = string;
/** Chosen by the client, and never reused within a session. */
export type ClaimId = number;

/** Tells people who holds a lock. */
export interface Identity {
  readonly holder: string;
  readonly host: string;
  readonly pid: number;
}

export interface SessionRequest {
  readonly ttlMs: number;
  /** `process`: the session may end early, once its opener and the children of it are dead. `ttl`: it outlives them. */
  readonly life: 'process' | 'ttl';
  readonly by: Identity;
  /** All names and keys of the session begin with it. On etcd, its user may have no rights elsewhere. */
  readonly namespace: string;
}

export interface Origin {
  /** The name that guards pin. Copies and backups keep it. Absent if the user may not read it. */
  readonly authority?: string | undefined;
  /** Changes after a loss of data. Histories have no order. */
  readonly history: string;
}

export interface OpenedSession extends Origin {
  readonly id: SessionId;
  /** The engine may have rounded it up. */
  readonly ttlMs: number;
}

export interface Status extends Origin {
  /** No token or version that the engine remembers is higher, nor is the `above` of a history. */
  readonly lastToken: Token;
}

export interface HistoryRequest {
  readonly after: string;
  /** All later tokens are above this one, and above the engine's own. */
  readonly above: Token;
  /** Replaces the name of the authority. */
  readonly authority?: string | undefined;
}

/**
 * A name has one queue, in the order of tokens. A claim holds the name as soon as the older claims are
 * - `exclusive`: gone;
 * - `shared`: all shared;
 * - `permits`: all held permits, and fewer than its own number. It gets a free slot below that number.
 */
export type Mode = 'exclusive' | 'shared' | { readonly permits: number };

/** Identifies a claim that holds a name, from any process. The generation counts how often it was moved. */
export interface Hold {
  readonly name: string;
  readonly token: Token;
  readonly generation: number;
}

export interface Batch {
  readonly session: SessionId;
  /** From 1. */
  readonly number: number;
  readonly operations: readonly Operation[];
}

export type Operation =
  | ClaimOperation
  /** Releases a claim, or ends its wait. `done` also for an unknown id, and on a full store. */
  | { readonly type: 'release'; readonly id: ClaimId }
  /** Replaces the value of a claim that has one. `done` or `not-held`. */
  | { readonly type: 'proclaim'; readonly id: ClaimId; readonly value: string }
  /**
   * Moves a claim with one name and no value to this session, and raises its generation by one. For its former session it
   * has ended. `done` or `not-held`.
   */
  | { readonly type: 'move'; readonly id: ClaimId; readonly hold: Hold }
  /** Removes a holder from one queue, also one of an older history. A full store may drop the note. `done` or `not-held`. */
  | { readonly type: 'break'; readonly hold: Hold; readonly note: string }
  | WriteOperation;

/**
 * Joins the queues of all names at once, with one token that is above all earlier ones of these names. So claims of
 * several names cannot deadlock. Each queue grants on its own. `claimed`, or `busy`.
 */
export interface ClaimOperation {
  readonly type: 'claim';
  readonly id: ClaimId;
  /** Distinct. With several, the mode is `exclusive`, and there is no value. */
  readonly names: readonly string[];
  readonly mode: Mode;
  /** If false, the claim holds all its names at once, or joins no queue. */
  readonly wait: boolean;
  /** What a leader or a member shows to others. */
  readonly value?: string | undefined;
}

/** All or nothing: `written`, else `not-held`, else `conflict`. A full store allows it if it only deletes, and may if it shortens records. */
export interface WriteOperation {
  readonly type: 'write';
  /** Read in the history of this session. Version 0 stands for a key without a record. */
  readonly expect: readonly { readonly key: string; readonly version: Token }[];
  readonly holds: readonly Hold[];
  /** Of distinct keys. */
  readonly changes: readonly Change[];
}

export interface Change {
  readonly key: string;
  /** `null` deletes the record. */
  readonly value: string | null;
  /** The record ends with the session of this batch. */
  readonly isEphemeral?: boolean | undefined;
}

/** Results contain no data of others, so an engine can rebuild them after a lost answer. */
export type Result =
  /** The claim waits for the names that have no notice. */
  | { readonly type: 'claimed'; readonly token: Token; readonly notices: readonly Notice[] }
  /** The version of all records that it has put. Without a put it has no meaning. */
  | { readonly type: 'written'; readonly version: Token }
  | { readonly type: 'done' }
  /** With this and the next kind, nothing has changed, and no late copy will change anything. */
  | { readonly type: 'busy' | 'not-held' | 'conflict' }
  /** For example `no-space` or `permission-denied`. */
  | { readonly type: 'refused'; readonly code: ErrorCode; readonly message: string };

/**
 * For each name, a claim goes from waiting to `held` to `ended`, and never back. The engine remembers `ended` until the
 * release. `held` extends no deadline: the client checks that of its session before the work starts.
 */
export type Notice = {
  readonly id: ClaimId;
  readonly name: string;
} /** `token` replaces that of the result. For Kubernetes Leases, whose waiters have none yet. */ & (
  | { readonly state: 'held'; readonly slot?: number | undefined; readonly token?: Token }
  | { readonly state: 'ended'; readonly note?: string | undefined }
);

/** Exactly these distinct names or keys, in this order. Or a page of those with a prefix, which continues beyond `after`. */
export type Query = ExactQuery | PrefixQuery;

export interface ExactQuery {
  readonly exactly: readonly string[];
  /** If false, an engine may leave out the waiters of the queues, which can be thousands. */
  readonly needsWaiters?: boolean;
}

export interface PrefixQuery {
  readonly prefix: string;
  readonly after?: string | undefined;
  /** A page may be shorter, and still have more. */
  readonly limit: number;
}

export interface Page<T> {
  readonly history: string;
  readonly items: readonly T[];
  readonly hasMore: boolean;
}

export interface StoredRecord {
  readonly key: string;
  readonly value: string;
  /** Rises with each put of the key, also across deletes. A new history may raise it. */
  readonly version: Token;
}

/** The newest state of what has changed. It may skip states, but never splits a write or goes back within a history. */
export interface RecordUpdate {
  readonly history: string;
  /** `records` replaces all that the reader has: in the first update, and after any gap. */
  readonly isWhole: boolean;
  readonly records: readonly StoredRecord[];
  readonly deleted: readonly string[];
}

export interface Queue {
  readonly name: string;
  readonly holders: readonly Claim[];
  readonly waiters: readonly Claim[];
}

/** A claim as others see it. Claims of etcd's own clients have no identity and no times. */
export interface Claim extends Partial<Identity> {
  /** 0 for a transaction that holds the name on PostgreSQL. Only `queues` shows it, and `break` ends it. */
  readonly token: Token;
  readonly generation: number;
  readonly session: SessionId;
  readonly mode: Mode;
  readonly slot?: number | undefined;
  readonly value?: string | undefined;
  /** When it joined the queue, and when it began to hold the name, in milliseconds since 1970. For display. */
  readonly sinceMs?: number | undefined;
  readonly heldSinceMs?: number | undefined;
  /** The time until its session expires. Only promised for holders in the answer to `exactly`. */
  readonly ttlLeftMs?: number | undefined;
}

/** Receives the error of each failed attempt to reach an engine, if the attempt will be repeated. */
export type OnRetry = (error: HoldfastError) => void;

/** Whether a request may succeed when it is sent again. */
export function isTransient(error: unknown): boolean {
  if (!HoldfastError.is(error)) return false;
  const { code } = error;
  return code === 'unavailable' || code === 'deadline-exceeded' || code === 'resource-exhausted';
}

export function sessionEnded(session: SessionId): HoldfastError {
  return new HoldfastError('session-lost', `the session ${session} has ended at the engine`);
}
