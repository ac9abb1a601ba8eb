/** The requests and answers of the procedure `serve` in `sql/6-serve.sql`. */
import type {
  Batch,
  Claim,
  ClaimId,
  HistoryRequest,
  Notice,
  OpenedSession,
  Operation,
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
  open: [SessionRequest & OwnSession & { channel: string | undefined }, OpenedSession];
  renew: [{ session: SessionId } & Partial<OwnSession>, { notices: Notice[] }];
  end: [{ session: SessionId } & Partial<OwnSession>, true];
  apply: [
    Batch & Footprint & Partial<OwnSession> & { mayRefuse?: boolean },
    { results: Result[]; notices: ClaimState[] },
  ];
  notices: [
    { session: SessionId; names: string[] | undefined },
    { notices: ClaimState[]; ahead: number },
  ];
  queues: [Query, Page<Queue>];
  records: [Query, Page<StoredRecord>];
  follow: [Address & { channel: string }, true];
  holders: [{ name: string }, Claim[]];
  changes: [{ prefix: string; cursor: unknown }, RecordUpdate & { cursor: unknown }];
  status: [object, Status];
  history: [HistoryRequest, Status];
}

export interface Reply<T> {
  readonly answer: T;
  /** The time until any session can expire. Nothing ends it unless a client then sends a request. */
  readonly dueMs: number | null;
}

/** What the opener of a session knows. */
export interface OwnSession {
  /** The longest wait for a lock in the database. */
  readonly lockMs: number;
  /** The number of the last batch that was answered. */
  answered: number;
}

export type ClaimState =
  | Notice
  | { readonly id: ClaimId; readonly name: string; readonly state: 'waiting' };

/** The streams that a notification is for. */
export interface Address {
  readonly kind: 'session' | 'holders' | 'records';
  readonly topic: string;
}

/** What a batch must lock. The database knows the names of existing claims. */
interface Footprint {
  readonly names: readonly string[];
  readonly keys: readonly string[];
  readonly ids: readonly ClaimId[];
}

export function findFootprint(operations: readonly Operation[]): Footprint {
  const names: string[] = [];
  const keys: string[] = [];
  const ids: ClaimId[] = [];
  for (const operation of operations) {
    switch (operation.type) {
      case 'claim':
        names.push(...operation.names);
        break;
      case 'release':
      case 'proclaim':
        ids.push(operation.id);
        break;
      case 'move':
      case 'break':
        names.push(operation.hold.name);
        break;
      case 'write':
        names.push(...operation.holds.map(({ name }) => name));
        keys.push(...[...operation.expect, ...operation.changes].map(({ key }) => key));
    }
  }
  return {
    names,
    keys,
    ids,
  };
}
