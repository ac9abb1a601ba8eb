/** The requests and answers of the code in the database: `postgres/sql/001f-serve.sql` and `redis/lua/7-serve.lua`. */
import type {
  Batch,
  EpochRequest,
  LockRequest,
  LockRequestId,
  Notice,
  OpenedSession,
  Page,
  Query,
  Queue,
  RecordUpdate,
  Result,
  SessionId,
  SessionRequest,
  Status,
  StoredRecord,
} from '../contract.ts';

/** For each type, the request and its answer. */
export interface Calls {
  open: [SessionRequest & { channel: string | undefined }, OpenedSession];
  renew: [{ session: SessionId }, { notices: Notice[] }];
  end: [{ session: SessionId }, true];
  apply: [Batch, { results: Result[]; notices: LockRequestState[] }];
  notices: [
    { session: SessionId; names: string[] | undefined },
    { notices: LockRequestState[]; ahead: number },
  ];
  queues: [Query, Page<Queue>];
  records: [Query, Page<StoredRecord>];
  follow: [Address & { channel: string }, true];
  /** `firstWaiter` is a token. It makes the answer change when a lock request begins to wait. */
  holders: [{ name: string }, { holders: LockRequest[]; firstWaiter: number | null }];
  changes: [{ prefix: string; cursor: unknown }, RecordUpdate & { cursor: unknown }];
  status: [object, Status];
  epoch: [EpochRequest, Status];
}

export interface Reply<T> {
  readonly response: T;
  /**
   * The time until the next session can expire, or until a waiter should check whether a transaction has ended. The
   * database has no timers, so a client must send a request then.
   */
  readonly dueMs: number | null;
}

export type LockRequestState =
  | Notice
  | { readonly id: LockRequestId; readonly name: string; readonly state: 'waiting' };

/** The streams that a notification is for. */
export interface Address {
  readonly kind: 'session' | 'holders' | 'records';
  readonly topic: string;
}
