/** Estimates how much a range reads, before it runs. */
import { type Bytes, compareBytes } from '../../base/bytes.ts';
import type { Engine } from '../../engine/contract.ts';
import { interval, isEmptyInterval, isSingle, type KeyRange } from '../../model/range.ts';
import {
  keysVisited,
  type PlainOperation,
  type RangeRequest,
  type TxnRequest,
} from '../../model/transaction.ts';
import { flattenTxn, someCompare, someOperation } from '../../model/txn-contents.ts';

export interface ReadSize {
  /** Keys that the engine examines. They take time. */
  readonly visited: number;
  /** Keys in the response. They take memory. */
  readonly returned: number;
}

/**
 * Assumed length of a range in a remote engine, and of a read of an earlier revision. A connection
 * can start at most three such reads at once.
 */
const UNCOUNTED_KEYS = 6_144;
export const ASSUMED_READ_SIZE: ReadSize = { visited: UNCOUNTED_KEYS, returned: UNCOUNTED_KEYS };
export const ONE_KEY: ReadSize = { visited: 1, returned: 1 };

/** `view` is the engine as the caller sees it. It is used only to count the keys in the range. */
export function sizeOfRange(request: RangeRequest, view: Engine): ReadSize {
  const { limit = 0 } = request;
  if (request.revision) return ASSUMED_READ_SIZE;
  // An empty key is refused later, when the request is validated.
  if (isSingle(request) || request.countOnly || request.key.length === 0) return ONE_KEY;
  const count = countKeys(request, view);
  const length = count ?? UNCOUNTED_KEYS;
  const returned = Math.min(limit || length, length);
  // A remote engine examines its keys itself.
  return { visited: count === undefined ? returned : keysVisited(request, count), returned };
}

/** Returns `undefined` if the engine is remote. */
function countKeys({ key, end }: KeyRange, view: Engine): number | undefined {
  return view.synchronous?.range({ key, end, countOnly: true })?.count;
}

/**
 * Whether a transaction reads more than one key, or one at an earlier revision, which takes long to find. Most
 * transactions do not, and their response is no larger than that of a put.
 */
export function readsSeveralKeys(request: TxnRequest): boolean {
  let ranges = 0;
  const readsSeveral = (one: PlainOperation): boolean =>
    one.type === 'range' && (++ranges > 1 || !isSingle(one) || Boolean(one.revision));
  return someOperation(request, readsSeveral) || someCompare(request, (one) => !isSingle(one));
}

/** The highest number of ranges in a transaction that contain the same key. Comparisons and deletes of single keys do not count. */
export function countOverlaps(request: TxnRequest): number {
  const { compare, operations } = flattenTxn(request);
  const ranges = [
    ...compare.filter((one) => !isSingle(one)),
    ...operations.filter(
      (one) => one.type === 'range' || (one.type === 'delete' && !isSingle(one)),
    ),
  ];
  const edges: [key: Bytes, change: number][] = [];
  for (const range of ranges.map(interval)) {
    if (isEmptyInterval(range)) continue;
    edges.push([range.start, 1]);
    if (range.end) edges.push([range.end, -1]);
  }
  edges.sort((a, b) => compareBytes(a[0], b[0]) || a[1] - b[1]);
  let [open, most] = [0, 0];
  for (const [, change] of edges) {
    open += change;
    most = Math.max(most, open);
  }
  return most;
}
