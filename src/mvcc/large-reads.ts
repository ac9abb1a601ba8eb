/**
 * Decides whether a writing transaction is also a large read, which must be scheduled through `CallOptions.inTurn`. The
 * commit checks this after it has chosen the branch and before it changes anything.
 */
import { interval, isEmptyInterval, isSingle } from '../model/range.ts';
import { keysVisited, type PlainOperation, type RangeOperation } from '../model/transaction.ts';
import { estimateRangeBytes } from './commit-reads.ts';
import { liveEnd, liveKey } from './layout.ts';
import { VISIT_BYTES } from './read-limit.ts';
import type { TableReader } from './table.ts';

/**
 * The branch that a transaction takes. All comparisons, including nested ones, are evaluated before its first
 * operation runs.
 */
export interface Branch {
  readonly succeeded: boolean;
  readonly steps: readonly (
    | PlainOperation
    | { readonly type: 'branch'; readonly branch: Branch }
  )[];
}

/** Thrown for a transaction that reads so much that it must be scheduled through `inTurn` first. */
export const LARGE_READ: Error = new Error('the transaction reads much');

/** A fixed charge for each range, because many short ranges take as long as a long one. */
export const RANGE_BYTES = 512;

/** Subtracts what a branch reads from `room`. Stops when the result is negative. */
export function remainingReadBudget({ steps }: Branch, table: TableReader, room: number): number {
  let left = room;
  for (const step of steps) {
    if (left < 0) return left;
    if (step.type === 'branch') left = remainingReadBudget(step.branch, table, left);
    else if (step.type === 'range') left -= RANGE_BYTES + bytesOf(step, table, left);
  }
  return left;
}

function bytesOf(range: RangeOperation, table: TableReader, enough: number): number {
  if (range.revision) return Number.POSITIVE_INFINITY;
  const { limit = 0, countOnly } = range;
  const count = countOnly ? 0 : countKeys(range, table);
  const visited = keysVisited(range, count);
  if (visited === 0) return 0;
  // With an order or a filter, few of the visited keys are in the answer.
  return limit > 0 && visited > limit
    ? VISIT_BYTES * visited
    : estimateRangeBytes(table, range, enough);
}

function countKeys(range: RangeOperation, table: TableReader): number {
  if (isSingle(range)) return 1;
  const { start, end, single } = interval(range);
  const isEmpty = isEmptyInterval({ start, end, single });
  return isEmpty ? 0 : table.count(liveKey(start), liveEnd(end));
}
