/** The parts of etcd's data model that the backend uses: keys, range reads, and transactions. */
import type { Bytes } from 'holdfast/internal';
import type { KeyRange } from './range.ts';

/** The number of a change in etcd's history. It stays below 2^48, so it fits in a `number`. */
export type Revision = number;

/** A positive 63-bit number, or 0n for "no lease." */
export type LeaseId = bigint;

export interface KeyValue {
  readonly key: Bytes;
  readonly value: Bytes;
  readonly createRevision: Revision;
  readonly modRevision: Revision;
  /** How many times the key has been written since it was created. A new key has version 1. */
  readonly version: number;
  readonly lease: LeaseId;
}

/** The state of the cluster when it sent a response. */
export interface Header {
  readonly revision: Revision;
  /** Increases when changes may have been lost, which ends all sessions. */
  readonly epochNumber: number;
  /**
   * A fencing token is a revision plus this offset, which defaults to 0. A client can't raise
   * etcd's revision, so the offset is what keeps tokens increasing after a restore.
   */
  readonly tokenOffset?: number | undefined;
}

export interface RangeRequest extends KeyRange {
  /** The maximum number of keys to return. There's no limit by default. */
  readonly limit?: number;
  /** The revision to read. The default is the newest one. */
  readonly revision?: Revision;
  /** Sorts by descending create revision instead of by key. */
  readonly newestFirst?: boolean;
  /** Leaves out the values. etcd 3.7 then also reports each `lease` as 0. */
  readonly keysOnly?: boolean;
  /** Leaves out keys that were created after this revision. */
  readonly maxCreateRevision?: Revision;
}

export interface RangeOperation extends RangeRequest {
  readonly type: 'range';
}

export interface PutOperation {
  readonly type: 'put';
  readonly key: Bytes;
  readonly value?: Bytes;
  readonly lease?: LeaseId;
  /** Keeps the key's current lease. The key must exist. */
  readonly ignoreLease?: boolean;
}

interface DeleteOperation extends KeyRange {
  readonly type: 'delete';
}

export interface NestedTransaction extends TxnRequest {
  readonly type: 'txn';
}

export type PlainOperation = RangeOperation | PutOperation | DeleteOperation;
export type Operation = PlainOperation | NestedTransaction;

/** A condition on a key, or on every key in a range. */
export type Compare = KeyRange & { readonly result: '=' | '<' | '>' } & (
    | { readonly target: 'version' | 'create' | 'mod'; readonly value: number }
    | { readonly target: 'lease'; readonly value: LeaseId }
    | { readonly target: 'value'; readonly value: Bytes }
  );

export interface TxnRequest {
  /** If all of these hold, the `success` branch runs. Otherwise, the `failure` branch does. */
  readonly compare?: readonly Compare[];
  readonly success?: readonly Operation[];
  readonly failure?: readonly Operation[];
}

export interface RangeResult {
  readonly type: 'range';
  readonly kvs: readonly KeyValue[];
  /** Whether the range has more keys than the limit allowed. */
  readonly more: boolean;
}

export interface NestedResult {
  readonly type: 'txn';
  readonly succeeded: boolean;
  readonly results: readonly OperationResult[];
}

export type OperationResult = RangeResult | NestedResult | { readonly type: 'put' | 'delete' };

export interface TxnResult {
  /** Has the transaction's own revision if it changed anything, or else the newest revision. */
  readonly header: Header;
  readonly succeeded: boolean;
  readonly results: readonly OperationResult[];
}
