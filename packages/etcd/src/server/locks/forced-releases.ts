/**
 * Detects transactions that forcibly take a lock or leadership from its holder. When our clients do
 * this, the transaction that deletes the lock request also writes a note under the holder's lease,
 * recording the user and the reason.
 */

import { EMPTY, parseObject, text } from 'holdfast/internal';
import { printable } from '../../base/keys.ts';
import type { TxnRequest, TxnResult } from '../../kv/model/transaction.ts';

/** See `noteKey`. */
const NOTE_KEY = /\.holdfast\/session\/[^/]+\/broken\//;
/** Longer notes are not parsed, because deeply nested JSON would block the event loop. */
const NOTE_BYTES_MAX = 2_048;

/** A cheap filter before `detectForcedRelease`, because it runs for every transaction. */
export function mayForceRelease({ success }: TxnRequest): boolean {
  return success !== undefined && success.length > 1 && success[0]!.type === 'delete';
}

/** Returns the reason and its author, or `undefined` if the transaction has no note. */
function reasonIn({ success = [] }: TxnRequest): string | undefined {
  const note = success.find((one) => one.type === 'put' && NOTE_KEY.test(text(one.key)));
  if (note?.type !== 'put') return undefined;
  const { value = EMPTY } = note;
  if (value.length > NOTE_BYTES_MAX) return '(the reason is too long)';
  const reason = parseObject(text(value))?.note;
  return typeof reason === 'string' ? reason : '';
}

/**
 * Returns the deleted key and the reason if the transaction forced a release. Only the key is verified. The
 * reason comes from the note, which any client can write.
 */
export function detectForcedRelease(
  request: TxnRequest,
  { succeeded, results: [result] }: TxnResult,
): { readonly key: string; readonly reason: string } | undefined {
  const lockRequest = request.success?.[0];
  if (!succeeded || lockRequest?.type !== 'delete' || lockRequest.end?.length) return undefined;
  if (result?.type !== 'delete' || result.deleted === 0) return undefined;
  const reason = reasonIn(request);
  if (reason === undefined) return undefined;
  return { key: printable(lockRequest.key), reason };
}
