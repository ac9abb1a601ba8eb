/**
 * The state machine's storage interface. The machine keeps sessions and queues in memory, and
 * writes every change through to these tables.
 */
import type { Token } from '../../model/token.ts';
import type {
  LockRequestId,
  Mode,
  Operation,
  PrefixQuery,
  Result,
  SessionId,
  SessionRequest,
  StoredRecord,
} from '../contract.ts';

export interface Counters {
  backendId: string;
  epoch: string;
  lastToken: Token;
  lastSession: number;
}

export interface LocalSessionRequest extends SessionRequest {
  /** Identifies the opening process, so a directory's owner can end the session if it dies. */
  readonly opener?: string | undefined;
}

export interface SessionRow extends Omit<LocalSessionRequest, 'namespace'> {
  readonly id: SessionId;
  readonly epoch: string;
  /** The last batch's number and results. */
  number: number;
  results: readonly Result[];
}

/** A lock request's entry in one queue, identified by session, ID, and lock name. */
export interface Place {
  readonly session: SessionId;
  readonly id: LockRequestId;
  readonly name: string;
  readonly token: Token;
  readonly generation: number;
  readonly mode: Mode;
  readonly sinceMs: number;
  state: 'waiting' | 'held' | 'ended';
  value: string | undefined;
  slot?: number | undefined;
  heldSinceMs?: number | undefined;
  note?: string | undefined;
}

export interface RecordRow extends StoredRecord {
  /** For an ephemeral record, the session that it expires with. */
  readonly session?: SessionId | undefined;
}

/** The saved state that a state machine starts from. */
export interface Saved {
  readonly counters: Counters;
  readonly sessions: readonly SessionRow[];
  readonly places: readonly Place[];
  readonly ephemeral: readonly { readonly session: SessionId; readonly key: string }[];
}

export interface Tables {
  /** While true, the state machine rejects any operation that needs more space. */
  readonly isFull: boolean;
  saveCounters(counters: Counters): void;
  saveSession(session: SessionRow): void;
  deleteSession(id: SessionId): void;
  savePlace(place: Place): void;
  deletePlace(place: Place): void;
  getRecord(key: string): RecordRow | undefined;
  listRecords(query: PrefixQuery): RecordRow[];
  saveRecord(record: RecordRow): void;
  deleteRecord(key: string): void;
}

export interface LocalStore {
  /**
   * Runs `callback` as one atomic step, and resolves once its changes and all earlier changes are
   * durable. If `callback` throws, the store stops. Pass the `operations` that the callback will
   * apply, so the store can reserve space for them.
   */
  commit<T>(callback: () => T, operations?: readonly Operation[]): Promise<T>;
  /** Resolves once any future owner of the store will give the session a full TTL from now. */
  confirmRenewal?(session: SessionId): Promise<void>;
  /** Returns how much time a saved session had left when the store opened. Defaults to its TTL. */
  leftMs?(session: SessionId): number;
  close(): Promise<void>;
}
