/** Names the keys of a refused request, because servers do not say which of them the user may not use. */
import { type Bytes, text } from '../../base/bytes.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { TxnRequest } from '../model/transaction.ts';
import { flattenTxn } from '../model/txn-contents.ts';

const PLACE = /^.*?\.holdfast\/((attempt|read-write|semaphore)\/|[^/]+(\/[^/]+\/?)?)|^.*\/|^.*/s;

/** The keys of a session's own attempts. Notes of forced releases are beside them. */
const ATTEMPT_KEY = /\.holdfast\/attempt\/[^/]+\/\d+$/;

/**
 * Adds the required key prefixes to a `permission-denied` error, and returns other errors unchanged.
 * `ownsAttempts` means that the server lets each user access the attempt keys of its own leases. The
 * message then omits those keys, because access to the attempt keys of all users would be dangerous.
 */
export function nameRefusedKeys(
  error: unknown,
  request: TxnRequest,
  ownsAttempts: boolean,
): unknown {
  if (!HoldfastError.is(error, 'permission-denied')) return error;
  const { compare, operations } = flattenTxn(request);
  const keys = [...compare, ...operations]
    .map(({ key }) => key)
    .filter((key) => !ownsAttempts || !ATTEMPT_KEY.test(text(key)));
  if (keys.length === 0) return error;
  const places = new Set(keys.map(placeOf));
  const all = [...places].map((place) => JSON.stringify(place)).join(', ');
  const message = `${error.message}: the user must be allowed to read and write ${all}`;
  const { outcome, details } = error;
  return new HoldfastError(error.code, message, { ...details, outcome, cause: error });
}

/**
 * The prefix to permit: the claims of a lock are below its name, those of a read-write lock or a semaphore
 * below `<name>.holdfast/<kind>/`, and those of most other recipes below `.holdfast/<kind>/<name>/`. The
 * keys of attempts begin with the lease, which differs for each session.
 */
function placeOf(key: Bytes): string {
  const [place] = PLACE.exec(text(key))!;
  return place;
}
