/** Converts between etcd's messages and the types in `kv/`. Most field names already match. */
import { HoldfastError } from 'holdfast';
import type {
  Compare,
  Operation,
  OperationResult,
  Revision,
  TxnRequest,
} from '../../kv/transaction.ts';
import type { WatchEvent, WatchRequest } from '../../kv/watch.ts';
import type {
  ResponseHeader,
  ResponseOp,
  TxnMessage,
  WatchMessage,
  WatchResponse,
} from './messages.ts';

/** Revisions become fencing tokens, which have 48 bits. */
const REVISION_MAX = 2 ** 48 - 1;

// The values of etcd's enums.
const COMPARE_RESULT = { '=': 0, '>': 1, '<': 2 };
const COMPARE_TARGET = { version: 0, create: 1, mod: 2, value: 3, lease: 4 };
const NEWEST_FIRST = { sortOrder: 2, sortTarget: 2 };
const WATCH_FILTER = { noPut: 0, noDelete: 1 };
const DELETE_EVENT = 1;

export function revisionOf(header: ResponseHeader | undefined): Revision {
  const revision = header?.revision ?? 0;
  if (revision >= 0 && revision <= REVISION_MAX) return revision;
  throw new HoldfastError(
    'internal',
    `etcd's revision is ${revision}, but Holdfast only supports revisions below 2^48.`,
    { outcome: 'unknown' },
  );
}

export function toTxnMessage({ compare = [], success = [], failure = [] }: TxnRequest): TxnMessage {
  return {
    compare: compare.map(toCompareMessage),
    success: success.map(toRequestOp),
    failure: failure.map(toRequestOp),
  };
}

function toCompareMessage({ key, end, result, target, value }: Compare): object {
  return {
    key,
    end,
    result: COMPARE_RESULT[result],
    target: COMPARE_TARGET[target],
    [target]: value,
  };
}

function toRequestOp(operation: Operation): object {
  switch (operation.type) {
    case 'range':
      return { range: operation.newestFirst ? { ...operation, ...NEWEST_FIRST } : operation };
    case 'put':
      return { put: operation };
    case 'delete':
      return { delete: operation };
    case 'txn':
      return { txn: toTxnMessage(operation) };
  }
}

export function toResult({ range, put, txn }: ResponseOp): OperationResult {
  if (range) return { type: 'range', kvs: range.kvs, more: range.more };
  if (txn) return { type: 'txn', succeeded: txn.succeeded, results: txn.responses.map(toResult) };
  return { type: put ? 'put' : 'delete' };
}

export function toWatchMessage(request: WatchRequest, watchId: number): WatchMessage {
  const { key, end, startRevision = 0, noPut, noDelete } = request;
  const filters = [];
  if (noPut) filters.push(WATCH_FILTER.noPut);
  if (noDelete) filters.push(WATCH_FILTER.noDelete);
  return { create: { key, end, startRevision, filters, watchId } };
}

export function toEvents({ events }: WatchResponse): WatchEvent[] {
  return events.map(({ type, kv }) => ({ type: type === DELETE_EVENT ? 'delete' : 'put', kv }));
}
