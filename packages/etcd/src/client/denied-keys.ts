/**
 * Explains permission errors, because etcd doesn't say which key it denied.
 *
 * That key may not even be in the request. Newer releases only let a user renew a lease, or attach
 * a key to it, if the user may write every key that's already attached. All of a session's locks
 * share one lease.
 */

import { HoldfastError } from 'holdfast';
import { type Bytes, text } from 'holdfast/internal';
import { EPOCH_KEY } from '../kv/own-keys.ts';
import type { TxnRequest } from '../kv/transaction.ts';
import { attachesLease, flattenTxn } from '../kv/txn-contents.ts';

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
  const others = attachesLease(request)
    ? ' It also needs access to any other locks that this client holds or is waiting for.'
    : '';
  return addAdvice(error, `The user needs access to ${list}.${others}`);
}

/** Explains a renewal's `permission-denied` error. Returns other errors unchanged. */
export function explainDeniedRenewal(error: unknown): unknown {
  if (!HoldfastError.is(error, 'permission-denied')) return error;
  return addAdvice(
    error,
    'To renew a session, the user needs access to every lock that the client holds or is waiting for. Check whether one of its permissions was revoked.',
  );
}

function addAdvice(error: HoldfastError, advice: string): HoldfastError {
  const { code, message, outcome } = error;
  return new HoldfastError(code, `${message}. ${advice}`, { outcome, cause: error });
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
