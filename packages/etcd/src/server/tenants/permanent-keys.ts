/**
 * Protects the store's backend ID and epoch number when clients delete keys. Without them, new
 * fencing tokens could be lower than earlier ones, and guards would reject every grant.
 *
 * A range delete that covers one of these keys is rewritten as a nested transaction that deletes
 * everything around it.
 */

import { invalidArgument } from 'holdfast/backend';
import { BACKEND_ID_LENGTH_MAX, equalBytes } from 'holdfast/internal';
import { BACKEND_ID_KEY, EPOCH_KEY } from '../../kv/model/own-keys.ts';
import { fromKey, includesKey, interval, isEmptyInterval, keyAfter } from '../../kv/model/range.ts';
import type {
  DeleteOperation,
  DeleteResult,
  NestedResult,
  Operation,
  OperationResult,
  PlainOperation,
  TxnRequest,
} from '../../kv/model/transaction.ts';
import { someOperation } from '../../kv/model/txn-contents.ts';

/** In byte order. */
const PERMANENT_KEYS = [BACKEND_ID_KEY, EPOCH_KEY] as const;
const NONE: readonly never[] = [];

/**
 * Returns the same request if it changes no permanent key. Throws if it puts the epoch number, or a name that
 * is too long or would end with a lease.
 */
export function keepPermanentKeys<T extends TxnRequest>(request: T): T {
  return someOperation(request, changesPermanentKey) ? keepIn(request) : request;
}

/**
 * Runs for every write, so it allocates nothing for single keys. Puts of the name pass: `Authorizer` permits
 * them only to users that may write all keys.
 */
function changesPermanentKey(operation: PlainOperation): boolean {
  if (operation.type === 'put') {
    const { key, value, lease = 0n } = operation;
    // With a lease, the name would end with it. A long name would be sent to every client.
    const isBadName = lease !== 0n || (value?.length ?? 0) > BACKEND_ID_LENGTH_MAX;
    return equalBytes(key, EPOCH_KEY) || (isBadName && equalBytes(key, BACKEND_ID_KEY));
  }
  if (operation.type === 'range') return false;
  return includesKey(operation, BACKEND_ID_KEY) || includesKey(operation, EPOCH_KEY);
}

function keepIn<T extends TxnRequest>(request: T): T {
  const { success = NONE, failure = NONE } = request;
  return { ...request, success: success.map(keepInOne), failure: failure.map(keepInOne) };
}

function keepInOne(operation: Operation): Operation {
  if (operation.type === 'txn') return keepIn(operation);
  if (operation.type === 'delete') return deleteAround(operation);
  if (operation.type === 'put' && changesPermanentKey(operation)) {
    throw invalidArgument(
      'This key is reserved for the server\'s epoch number or backend ID. To start a new epoch, run "holdfast store advance". A backend ID must be at most 64 bytes and can\'t have a lease.',
    );
  }
  return operation;
}

function deleteAround(operation: DeleteOperation): Operation {
  const kept = PERMANENT_KEYS.filter((key) => includesKey(operation, key));
  if (kept.length === 0) return operation;
  const range = interval(operation);
  const parts = [range.start, ...kept.map(keyAfter)].map((key, at) => {
    const end = kept[at] ?? range.end ?? fromKey(key).end;
    return { ...operation, key, end };
  });
  return { type: 'txn', success: parts.filter((part) => !isEmptyInterval(interval(part))) };
}

/** Converts the result of a request that `keepPermanentKeys` rewrote into the result of the original request. */
export function joinDeletes<T extends Pick<NestedResult, 'succeeded' | 'results'>>(
  { success = [], failure = [] }: TxnRequest,
  answer: T,
): T {
  const operations = answer.succeeded ? success : failure;
  return { ...answer, results: answer.results.map((one, at) => joined(operations[at], one)) };
}

function joined(operation: Operation | undefined, result: OperationResult): OperationResult {
  if (result.type !== 'txn') return result;
  if (operation?.type === 'txn') return joinDeletes(operation, result);
  const parts = result.results.filter((part): part is DeleteResult => part.type === 'delete');
  return {
    type: 'delete',
    deleted: parts.reduce((sum, { deleted }) => sum + deleted, 0),
    prevKvs: parts.flatMap(({ prevKvs }) => prevKvs),
  };
}
