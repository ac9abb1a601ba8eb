/**
 * Estimates the cost of a request, in milliseconds of the server's time. The cost of a write is
 * known before it runs, that of a read only from its result. The constants fit an ordinary
 * processor and disk; only their ratios matter.
 */
import type { OperationResult, RangeResult, TxnRequest } from '../../model/transaction.ts';
import { type WatchBatch, weighEvents } from '../../model/watch/watch.ts';

/** Base cost of every request. */
export const REQUEST_MS = 0.02;
const OPERATION_MS = 0.02;
/** A byte is written to a journal, synced, and later moved into the tree, at about 50 MB/s. */
const BYTE_WRITTEN_MS = 2e-5;
/** An event is encoded and sent once for each watch. */
const EVENT_MS = 0.01;
const KEY_COUNTED_MS = 5e-4;
const KEY_READ_MS = 2e-3;
const BYTE_READ_MS = 5e-6;

/** Cost of the more expensive branch. */
export function costOfTxn(request: TxnRequest): number {
  return REQUEST_MS + operationsMs(request);
}

function operationsMs(request: TxnRequest): number {
  const branch = (operations: TxnRequest['success'] = []): number => {
    let ms = 0;
    for (const operation of operations) {
      ms += OPERATION_MS;
      if (operation.type === 'txn') ms += operationsMs(operation);
      if (operation.type !== 'put') continue;
      const bytes = operation.key.length + (operation.value?.length ?? 0);
      ms += bytes * BYTE_WRITTEN_MS;
    }
    return ms;
  };
  return Math.max(branch(request.success), branch(request.failure));
}

/** Cost of the keys and values that a range returned or counted. */
export function costOfRange({ kvs, count }: Pick<RangeResult, 'kvs' | 'count'>): number {
  let bytes = 0;
  for (const { key, value } of kvs) bytes += key.length + value.length;
  return count * KEY_COUNTED_MS + kvs.length * KEY_READ_MS + bytes * BYTE_READ_MS;
}

export function costOfResults(results: readonly OperationResult[]): number {
  let ms = 0;
  for (const result of results) {
    if (result.type === 'range') ms += costOfRange(result);
    if (result.type === 'put' && result.prevKv)
      ms += costOfRange({ kvs: [result.prevKv], count: 0 });
    if (result.type === 'delete') {
      ms += result.deleted * OPERATION_MS + costOfRange({ kvs: result.prevKvs, count: 0 });
    }
    if (result.type === 'txn') ms += costOfResults(result.results);
  }
  return ms;
}

/** Cost of sending events to one watch. */
export function costOfEvents({ events }: Pick<WatchBatch, 'events'>): number {
  return events.length * EVENT_MS + weighEvents(events) * BYTE_READ_MS;
}
