/** Adds a request's keys to its permission error, because etcd doesn't say which key it denied. */

import { HoldfastError } from 'holdfast';
import { type Bytes, text } from 'holdfast/internal';
import type { TxnRequest } from '../kv/transaction.ts';
import { flattenTxn } from '../kv/txn-contents.ts';

const PREFIX = /^.*?\.holdfast\/((session|candidate)\/|[^/]+(\/[^/]+\/?)?)|^.*\/|^.*/s;

/** Lists the required key prefixes in a `permission-denied` error. Returns other errors unchanged. */
export function nameDeniedKeys(error: unknown, request: TxnRequest): unknown {
  if (!HoldfastError.is(error, 'permission-denied')) return error;
  const { compare, operations } = flattenTxn(request);
  const prefixes = new Set([...compare, ...operations].map(({ key }) => prefixOf(key)));
  const list = [...prefixes].map((prefix) => JSON.stringify(prefix)).join(', ');
  const message = `${error.message}. The user must be allowed to read and write ${list}.`;
  return new HoldfastError(error.code, message, { outcome: error.outcome, cause: error });
}

/**
 * Returns the prefix that the user needs permission for. Lock requests live under the lock's name,
 * and most primitives keep their records under `.holdfast/<kind>/<name>/`. Session and candidate
 * keys are cut off before the lease ID, which is different for every session.
 */
function prefixOf(key: Bytes): string {
  const [prefix] = PREFIX.exec(text(key))!;
  return prefix;
}
