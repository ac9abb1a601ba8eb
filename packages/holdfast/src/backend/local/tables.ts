/** Where the machine keeps its data. It holds sessions and queues in memory, and saves each change of them here. */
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
  /** Tells the owner of a directory with which process the session ends. */
  readonly opener?: string | undefined;
}

export interface SessionRow extends Omit<LocalSessionRequest, 'namespace'> {
  readonly id: SessionId;
  readonly epoch: string;
  /** The number and the results of the last batch. */
  number: number;
  results: readonly Result[];
}

/** A lock request in one of its queues. Session, id and name identify it. */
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
  /** The session with which it ends. */
  readonly session?: SessionId | undefined;
}

/** What a machine starts from. */
export interface Saved {
  readonly counters: Counters;
  readonly sessions: readonly SessionRow[];
  readonly places: readonly Place[];
  readonly ephemeral: readonly { readonly session: SessionId; readonly key: string }[];
}

export interface Tables {
  /** The machine then refuses all that needs more room. */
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
   * Runs `callback` as one atomic step. Resolves when its changes, and all earlier ones, are durable. An exception from
   * `callback` stops the store. `operations` are those that it will apply, so that the store can make room.
   */
  commit<T>(callback: () => T, operations?: readonly Operation[]): Promise<T>;
  /** Resolves when no later owner of the store can end the session before a whole TTL from now. */
  confirmRenewal?(session: SessionId): Promise<void>;
  /** The time that a saved session had left when the store was opened. By default its TTL. */
  leftMs?(session: SessionId): number;
  close(): Promise<void>;
}
