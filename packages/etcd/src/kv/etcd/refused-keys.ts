/** Names the keys of a refused request, because servers do not say which of them the user may not use. */

import { HoldfastError } from 'holdfast';
import { type Bytes, text } from 'holdfast/internal';
import type { TxnRequest } from '../model/transaction.ts';
import { flattenTxn } from '../model/txn-contents.ts';

const PLACE = /^.*?\.holdfast\/((session|candidate)\/|[^/]+(\/[^/]+\/?)?)|^.*\/|^.*/s;

/** The keys with which a session numbers its transactions. Notes of forced releases are beside them. */
const SEQUENCE_KEY = /\.holdfast\/session\/[^/]+\/sequence/;

/**
 * Adds the required key prefixes to a `permission-denied` error, and returns other errors unchanged.
 * `ownsSessionKeys` means that the server lets each user access the session keys of its own leases. The
 * message then omits those keys, because access to the session keys of all users would be dangerous.
 */
export function nameRefusedKeys(
  error: unknown,
  request: TxnRequest,
  ownsSessionKeys: boolean,
): unknown {
  if (!HoldfastError.is(error, 'permission-denied')) return error;
  const { compare, operations } = flattenTxn(request);
  const keys = [...compare, ...operations]
    .map(({ key }) => key)
    .filter((key) => !ownsSessionKeys || !SEQUENCE_KEY.test(text(key)));
  if (keys.length === 0) return error;
  const places = new Set(keys.map(placeOf));
  const all = [...places].map((place) => JSON.stringify(place)).join(', ');
  const message = `${error.message}: the user must be allowed to read and write ${all}`;
  const { outcome, details } = error;
  return new HoldfastError(error.code, message, { ...details, outcome, cause: error });
}

/**
 * The prefix to permit: lock requests are below their name, and the records of most primitives below `.holdfast/<kind>/<name>/`.
 * The keys of sessions and candidates go on with a lease, which differs for each session.
 */
function placeOf(key: Bytes): string {
  const [place] = PLACE.exec(text(key))!;
  return place;
}
