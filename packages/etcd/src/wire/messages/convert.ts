/**
 * Converts between wire messages and the types in `model/`. The server uses it to decode requests
 * and encode results, and the etcd client does the reverse.
 *
 * `…ToModel` converts a decoded message, and `…ToWire` returns the input for `encode`. Invalid
 * requests throw a HoldfastError, but stores enforce their own limits. Ranges aren't normalized, so
 * authorization checks exactly what the caller sent.
 */

import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { EMPTY, REVISION_MAX } from 'holdfast/internal';
import { LEASE_ID_MAX } from '../../kv/model/lease.ts';
import type {
  Compare,
  CompareResult,
  DeleteOperation,
  Header,
  LeaseId,
  NestedResult,
  NestedTransaction,
  Operation,
  OperationResult,
  PutOperation,
  RangeOperation,
  RangeOperationResult,
  RangeRequest,
  RangeResult,
  SortTarget,
  TxnRequest,
  TxnResult,
} from '../../kv/model/transaction.ts';
import type { Event, WatchRequest } from '../../kv/model/watch/watch.ts';
import type { Event as WireEvent, EventInit as WireEventInit } from './gen/kv.ts';
import type {
  RequestOp,
  RequestOpInit,
  ResponseHeader,
  ResponseHeaderInit,
  ResponseOp,
  ResponseOpInit,
  Compare as WireCompare,
  CompareInit as WireCompareInit,
  DeleteRangeRequest as WireDelete,
  DeleteRangeRequestInit as WireDeleteInit,
  PutRequest as WirePut,
  RangeRequest as WireRange,
  RangeRequestInit as WireRangeInit,
  RangeResponse as WireRangeResponse,
  RangeResponseInit as WireRangeResponseInit,
  TxnRequest as WireTxn,
  TxnRequestInit as WireTxnInit,
  TxnResponse as WireTxnResponse,
  TxnResponseInit as WireTxnResponseInit,
  WatchCreateRequest as WireWatch,
  WatchCreateRequestInit as WireWatchInit,
} from './gen/rpc.ts';
import { rpcError } from './status.ts';

// ─── headers ───────────────────────────────────────────────────────────────────────────────────

/** The identity of the answering server. Each server uses one object for all answers. */
export interface Identity {
  readonly clusterId: bigint;
  readonly memberId: bigint;
  /** The Raft term of etcd; 1 for a single process. Never 0, which clients read as "unknown". */
  readonly term: number;
}

/**
 * `raftTerm` carries the epoch number in its upper 32 bits, which etcd's term (a count of elections) never
 * reaches. Clients of etcd see a term that only increases, and Holdfast can read the epoch number.
 */
const TERM_SPAN = 2 ** 32;

export function headerToWire(header: Header, identity: Identity): ResponseHeaderInit {
  return {
    clusterId: identity.clusterId,
    memberId: identity.memberId,
    revision: header.revision,
    raftTerm: header.epochNumber * TERM_SPAN + identity.term,
    tokenOffset: header.tokenOffset ?? 0,
  };
}

/** An answer without a header counts as revision 0 of epoch number 0. */
export function headerToModel(header: ResponseHeader | undefined): Header {
  if (header === undefined) return { revision: 0, epochNumber: 0 };
  const own = {
    revision: checkRevision(header.revision),
    epochNumber: Math.floor(header.raftTerm / TERM_SPAN),
  };
  return header.tokenOffset ? { ...own, tokenOffset: header.tokenOffset } : own;
}

/** Returns the revision. Throws if it does not fit into the 48 bits that revisions have. */
function checkRevision(revision: number): number {
  if (revision >= 0 && revision <= REVISION_MAX) return revision;
  throw new HoldfastError('internal', `the server's revision ${revision} is not below 2^48`);
}

// ─── pairs and events ──────────────────────────────────────────────────────────────────────────

const EVENT_DELETE = 1;

export function eventToModel(event: WireEvent): Event {
  if (event.kv === undefined) throw new HoldfastError('internal', 'an event without a key');
  const type = event.type === EVENT_DELETE ? 'delete' : 'put';
  return event.prevKv === undefined
    ? { type, kv: event.kv }
    : { type, kv: event.kv, prevKv: event.prevKv };
}

export function eventToWire(event: Event): WireEventInit {
  return { type: event.type === 'delete' ? EVENT_DELETE : 0, kv: event.kv, prevKv: event.prevKv };
}

// ─── ranges ────────────────────────────────────────────────────────────────────────────────────

const SORT_TARGETS: readonly SortTarget[] = ['key', 'version', 'create', 'mod', 'value'];
const SORT_NONE = 0;
const SORT_ASCEND = 1;
const SORT_DESCEND = 2;

/** Converts a range request or a range operation. As in etcd, the default order is ascending. */
export function rangeToModel(range: WireRange): RangeOperation {
  const sortTarget = SORT_TARGETS[range.sortTarget];
  if (sortTarget === undefined || range.sortOrder < SORT_NONE || range.sortOrder > SORT_DESCEND) {
    throw rpcError('invalidSortOption');
  }
  return {
    type: 'range',
    key: range.key,
    end: range.rangeEnd,
    limit: Math.max(0, range.limit),
    revision: range.revision,
    sortTarget,
    sortOrder: range.sortOrder === SORT_DESCEND ? 'descend' : 'ascend',
    serializable: range.serializable,
    keysOnly: range.keysOnly,
    countOnly: range.countOnly,
    minModRevision: range.minModRevision,
    maxModRevision: range.maxModRevision,
    minCreateRevision: range.minCreateRevision,
    maxCreateRevision: range.maxCreateRevision,
  };
}

export function rangeToWire(range: RangeRequest): WireRangeInit {
  const sorted = range.sortOrder !== undefined || range.sortTarget !== undefined;
  return {
    key: range.key,
    rangeEnd: range.end,
    limit: range.limit,
    revision: range.revision,
    sortOrder: !sorted ? SORT_NONE : range.sortOrder === 'descend' ? SORT_DESCEND : SORT_ASCEND,
    sortTarget: range.sortTarget === undefined ? 0 : SORT_TARGETS.indexOf(range.sortTarget),
    serializable: range.serializable,
    keysOnly: range.keysOnly,
    countOnly: range.countOnly,
    minModRevision: range.minModRevision,
    maxModRevision: range.maxModRevision,
    minCreateRevision: range.minCreateRevision,
    maxCreateRevision: range.maxCreateRevision,
  };
}

export function rangeResultToWire(result: RangeResult, identity: Identity): WireRangeResponseInit {
  return {
    header: headerToWire(result.header, identity),
    kvs: result.kvs,
    more: result.more,
    count: result.count,
  };
}

export function rangeResultToModel(response: WireRangeResponse): RangeResult {
  return {
    header: headerToModel(response.header),
    kvs: response.kvs,
    more: response.more,
    count: response.count,
  };
}

// ─── single operations ─────────────────────────────────────────────────────────────────────────

/** Lease ids are positive in etcd, so a negative id cannot exist. */
function leaseToModel(id: bigint): LeaseId {
  if (id < 0n || id > LEASE_ID_MAX) throw rpcError('leaseNotFound');
  return id;
}

export function putToModel(put: WirePut): PutOperation {
  return {
    type: 'put',
    key: put.key,
    value: put.value,
    lease: leaseToModel(put.lease),
    prevKv: put.prevKv,
    ignoreValue: put.ignoreValue,
    ignoreLease: put.ignoreLease,
  };
}

export function deleteToModel(request: WireDelete): DeleteOperation {
  return { type: 'delete', key: request.key, end: request.rangeEnd, prevKv: request.prevKv };
}

function deleteToWire(operation: DeleteOperation): WireDeleteInit {
  return { key: operation.key, rangeEnd: operation.end, prevKv: operation.prevKv };
}

// ─── transactions ──────────────────────────────────────────────────────────────────────────────

export function txnToModel(txn: WireTxn): TxnRequest {
  return {
    compare: txn.compare.map(compareToModel),
    success: txn.success.map(operationToModel),
    failure: txn.failure.map(operationToModel),
  };
}

/** Repeats `txnToModel`, because spreading its result into a new object would be slower. */
function nestedToModel(txn: WireTxn): NestedTransaction {
  return {
    type: 'txn',
    compare: txn.compare.map(compareToModel),
    success: txn.success.map(operationToModel),
    failure: txn.failure.map(operationToModel),
  };
}

export function txnToWire(txn: TxnRequest): WireTxnInit {
  return {
    compare: txn.compare?.map(compareToWire),
    success: txn.success?.map(operationToWire),
    failure: txn.failure?.map(operationToWire),
  };
}

function operationToModel(op: RequestOp): Operation {
  if (op.requestRange) return rangeToModel(op.requestRange);
  if (op.requestPut) return putToModel(op.requestPut);
  if (op.requestDeleteRange) return deleteToModel(op.requestDeleteRange);
  if (op.requestTxn) return nestedToModel(op.requestTxn);
  // The error that etcd returns for an empty operation.
  throw rpcError('keyNotFound');
}

function operationToWire(operation: Operation): RequestOpInit {
  switch (operation.type) {
    case 'range':
      return { requestRange: rangeToWire(operation) };
    case 'put':
      return { requestPut: operation };
    case 'delete':
      return { requestDeleteRange: deleteToWire(operation) };
    case 'txn':
      return { requestTxn: txnToWire(operation) };
  }
}

const COMPARE_RESULTS: readonly CompareResult[] = ['=', '>', '<', '!='];
const COMPARE_TARGETS = ['version', 'create', 'mod', 'value', 'lease'] as const;

/** `target` selects the member of the union. A missing member means its zero value. */
function compareToModel(compare: WireCompare): Compare {
  const result = COMPARE_RESULTS[compare.result];
  const target = COMPARE_TARGETS[compare.target];
  if (result === undefined || target === undefined) {
    throw invalidArgument('a comparison has an unknown target or result');
  }
  const value = comparedValue(compare, target);
  return { key: compare.key, end: compare.rangeEnd, result, target, value } as Compare;
}

function comparedValue(compare: WireCompare, target: Compare['target']): Compare['value'] {
  switch (target) {
    case 'version':
      return compare.version ?? 0;
    case 'create':
      return compare.createRevision ?? 0;
    case 'mod':
      return compare.modRevision ?? 0;
    case 'value':
      return compare.value ?? EMPTY;
    case 'lease':
      return compare.lease ?? 0n;
  }
}

/** Returns objects of the same shape for all targets, which keeps the encoder fast. */
function compareToWire(compare: Compare): WireCompareInit {
  const { target, value } = compare;
  return {
    result: COMPARE_RESULTS.indexOf(compare.result),
    target: COMPARE_TARGETS.indexOf(target),
    key: compare.key,
    rangeEnd: compare.end,
    version: target === 'version' ? value : undefined,
    createRevision: target === 'create' ? value : undefined,
    modRevision: target === 'mod' ? value : undefined,
    value: target === 'value' ? value : undefined,
    lease: target === 'lease' ? value : undefined,
  };
}

/**
 * The headers inside the response match etcd's. An operation's header only contains a revision: the
 * old one for operations before the first change, and the new one for the rest. A nested
 * transaction has an empty header.
 */
export function txnResultToWire(result: TxnResult, identity: Identity): WireTxnResponseInit {
  const { revision } = result.header;
  const before = result.results.some(changes) ? revision - 1 : revision;
  const headers = { before: { revision: before }, after: { revision }, changed: false };
  return {
    header: headerToWire(result.header, identity),
    succeeded: result.succeeded,
    responses: result.results.map((item) => resultToWire(item, headers)),
  };
}

const NESTED_HEADER: ResponseHeaderInit = {};

interface InnerHeaders {
  readonly before: ResponseHeaderInit;
  readonly after: ResponseHeaderInit;
  /** Whether an earlier operation has changed something. */
  changed: boolean;
}

function changes(result: OperationResult): boolean {
  switch (result.type) {
    case 'put':
      return true;
    case 'delete':
      return result.deleted > 0;
    case 'txn':
      return result.results.some(changes);
    default:
      return false;
  }
}

function resultToWire(result: OperationResult, headers: InnerHeaders): ResponseOpInit {
  if (result.type === 'txn') {
    const { succeeded, results } = result;
    const responses = results.map((item) => resultToWire(item, headers));
    return { responseTxn: { header: NESTED_HEADER, succeeded, responses } };
  }
  headers.changed ||= changes(result);
  const header = headers.changed ? headers.after : headers.before;
  switch (result.type) {
    case 'range': {
      const { kvs, more, count } = result;
      return { responseRange: { header, kvs, more, count } };
    }
    case 'put':
      return { responsePut: { header, prevKv: result.prevKv } };
    case 'delete':
      return {
        responseDeleteRange: { header, deleted: result.deleted, prevKvs: result.prevKvs },
      };
  }
}

export function txnResultToModel(
  response: WireTxnResponse,
  header: Header = headerToModel(response.header),
): TxnResult {
  return {
    header,
    succeeded: response.succeeded,
    results: response.responses.map(resultToModel),
  };
}

function resultToModel(op: ResponseOp): OperationResult {
  if (op.responseRange) return rangeOperationResult(op.responseRange);
  if (op.responsePut) return { type: 'put', prevKv: op.responsePut.prevKv };
  if (op.responseDeleteRange) {
    const { deleted, prevKvs } = op.responseDeleteRange;
    return { type: 'delete', deleted, prevKvs };
  }
  if (op.responseTxn) return nestedResult(op.responseTxn);
  throw new HoldfastError('internal', 'the server sent an empty result for an operation', {
    outcome: 'unknown',
  });
}

function rangeOperationResult({ kvs, more, count }: WireRangeResponse): RangeOperationResult {
  return { type: 'range', kvs, more, count };
}

function nestedResult({ succeeded, responses }: WireTxnResponse): NestedResult {
  return { type: 'txn', succeeded, results: responses.map(resultToModel) };
}

// ─── watches ───────────────────────────────────────────────────────────────────────────────────

const FILTER_NO_PUT = 0;
const FILTER_NO_DELETE = 1;
const ZERO_BYTE = Uint8Array.of(0);

/**
 * As in etcd, an empty key means one zero byte, and a negative start revision means "from now on".
 */
export function watchToModel(request: WireWatch): WatchRequest {
  return {
    key: request.key.length === 0 ? ZERO_BYTE : request.key,
    end: request.rangeEnd,
    startRevision: Math.max(0, request.startRevision),
    prevKv: request.prevKv,
    noPut: request.filters.includes(FILTER_NO_PUT),
    noDelete: request.filters.includes(FILTER_NO_DELETE),
    progressNotify: request.progressNotify,
  };
}

export function watchToWire(request: WatchRequest): WireWatchInit {
  const filters: number[] = [];
  if (request.noPut) filters.push(FILTER_NO_PUT);
  if (request.noDelete) filters.push(FILTER_NO_DELETE);
  return {
    key: request.key,
    rangeEnd: request.end,
    startRevision: request.startRevision,
    prevKv: request.prevKv,
    progressNotify: request.progressNotify,
    filters,
  };
}

// ─── leases ────────────────────────────────────────────────────────────────────────────────────

/** Seconds, rounded up so that no lease is shorter than requested. */
export function ttlToWire(ttlMs: number): number {
  return Math.ceil(ttlMs / 1_000);
}

export function ttlToModel(seconds: number): number {
  return seconds * 1_000;
}
