/** Adds a request's keys to its permission error, because etcd doesn't say which key it denied. */

import { HoldfastError } from 'holdfast';
import { type Bytes, text } from 'holdfast/internal';
import { EPOCH_KEY } from '../kv/own-keys.ts';
import type { TxnRequest } from '../kv/transaction.ts';
import { flattenTxn } from '../kv/txn-contents.ts';

const PREFIX = /^.*?\.holdfast\/((session|candidate)\/|[^/]+(\/[^/]+\/?)?)|^.*\/|^.*/s;

/** Lists the required key prefixes in a `permission-denied` error. Returns other errors unchanged. */
export function nameDeniedKeys(error: unknown, request: TxnRequest): unknown {
  if (!HoldfastError.is(error, 'permission-denied')) return error;
  const { compare, operations } = flattenTxn(request);
  const prefixes = new Set([...compare, ...operations].map(({ key }) => prefixOf(key)));
  // Only `holdfast store advance` writes the epoch key, so most users shouldn't be allowed to.
  const epochKey = text(EPOCH_KEY);
  const list = [...prefixes]
    .map((prefix) => `${JSON.stringify(prefix)}${prefix === epochKey ? ' (read only)' : ''}`)
    .join(', ');
  const message = `${error.message}. The user needs access to ${list}.`;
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
