/**
 * The store's data model: keys, ranges, and transactions, along with their request and result
 * types.
 */
import type { Bytes } from 'holdfast/internal';
import type { KeyRange } from './range.ts';

/**
 * The number of a change in the history of the store. It stays below 2^48 (see `token.ts`), so a JavaScript `number`
 * holds it exactly.
 */
export type Revision = number;

/** A positive 63-bit number; 0n means "no lease". */
export type LeaseId = bigint;

export interface KeyValue {
  readonly key: Bytes;
  readonly value: Bytes;
  readonly createRevision: Revision;
  readonly modRevision: Revision;
  /** Puts since creation; 1 for a new key. */
  readonly version: number;
  readonly lease: LeaseId;
}

/** The revision and epoch number of the store at the time of an answer. */
export interface Header {
  readonly revision: Revision;
  /** Identifies the epoch. It rises when changes may have been lost, and sessions end with it. */
  readonly epochNumber: number;
  /** A token is a revision plus this. Absent for 0: only etcd needs it, whose revisions a client cannot raise. */
  readonly tokenOffset?: number | undefined;
}

export type SortTarget = 'key' | 'version' | 'create' | 'mod' | 'value';
type SortOrder = 'ascend' | 'descend';

export interface RangeRequest extends KeyRange {
  /** The most keys to return; no limit if it is 0 or absent. */
  readonly limit?: number;
  /** The revision to read; the newest if it is 0 or absent. */
  readonly revision?: Revision;
  readonly sortTarget?: SortTarget;
  readonly sortOrder?: SortOrder;
  /** A replica may answer from its own state, which may be old. */
  readonly serializable?: boolean;
  /** Leaves out the values. etcd 3.7 also reports each `lease` as 0 then. */
  readonly keysOnly?: boolean;
  readonly countOnly?: boolean;
  readonly minModRevision?: Revision;
  readonly maxModRevision?: Revision;
  readonly minCreateRevision?: Revision;
  readonly maxCreateRevision?: Revision;
}

/** Whether the request filters keys by their create or mod revision. */
export function hasFilter(request: RangeRequest): boolean {
  return Boolean(
    request.minModRevision ||
      request.maxModRevision ||
      request.minCreateRevision ||
      request.maxCreateRevision,
  );
}

/** How many of the `count` keys in a range are visited for the answer. */
export function keysVisited(request: RangeRequest, count: number): number {
  const { countOnly, limit = 0, sortTarget = 'key' } = request;
  if (countOnly) return 0;
  const isPage = limit > 0 && sortTarget === 'key' && !hasFilter(request);
  return isPage ? Math.min(limit, count) : count;
}

export interface RangeResult {
  readonly header: Header;
  readonly kvs: readonly KeyValue[];
  /** The range has more keys than the limit allows. */
  readonly more: boolean;
  /** The number of keys in the range, regardless of limit and filters. */
  readonly count: number;
}

export interface PutOperation {
  readonly type: 'put';
  readonly key: Bytes;
  readonly value?: Bytes;
  readonly lease?: LeaseId;
  readonly prevKv?: boolean;
  readonly ignoreValue?: boolean;
  readonly ignoreLease?: boolean;
}

export interface DeleteOperation extends KeyRange {
  readonly type: 'delete';
  readonly prevKv?: boolean;
}

export interface RangeOperation extends RangeRequest {
  readonly type: 'range';
}

export interface NestedTransaction extends TxnRequest {
  readonly type: 'txn';
}

export type PlainOperation = RangeOperation | PutOperation | DeleteOperation;
export type Operation = PlainOperation | NestedTransaction;

export type CompareResult = '=' | '!=' | '<' | '>';

/**
 * A condition on a key, or on every key in a range. Embedded stores reject a write transaction that
 * has to visit more than 10,000 keys in ranges, because it blocks all other writes while it runs.
 */
export type Compare = KeyRange & { readonly result: CompareResult } & (
    | { readonly target: 'version' | 'create' | 'mod'; readonly value: number }
    | { readonly target: 'lease'; readonly value: LeaseId }
    | { readonly target: 'value'; readonly value: Bytes }
  );

export interface TxnRequest {
  /** If all of them hold, `success` runs, otherwise `failure`. */
  readonly compare?: readonly Compare[];
  readonly success?: readonly Operation[];
  readonly failure?: readonly Operation[];
}

interface PutResult {
  readonly type: 'put';
  readonly prevKv: KeyValue | undefined;
}

export interface DeleteResult {
  readonly type: 'delete';
  readonly deleted: number;
  readonly prevKvs: readonly KeyValue[];
}

export interface RangeOperationResult {
  readonly type: 'range';
  readonly kvs: readonly KeyValue[];
  readonly more: boolean;
  readonly count: number;
}

export interface NestedResult {
  readonly type: 'txn';
  readonly succeeded: boolean;
  readonly results: readonly OperationResult[];
}

export type OperationResult = RangeOperationResult | PutResult | DeleteResult | NestedResult;

export interface TxnResult {
  /** The revision of this transaction if it changed something, otherwise the newest revision. */
  readonly header: Header;
  readonly succeeded: boolean;
  readonly results: readonly OperationResult[];
}
