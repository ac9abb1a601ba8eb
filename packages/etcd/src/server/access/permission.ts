/** Pure functions for permissions, which are the key ranges that a role can read or write. */
import { type Bytes, compareBytes } from 'holdfast/internal';
import { type Interval, interval, isEmptyInterval, type KeyRange } from '../../kv/model/range.ts';

const FIRST_KEY: Bytes = Uint8Array.of(0);
/** As the end of a range: up to the last key. */
const END_OF_KEYS: Bytes = Uint8Array.of(0);

export type Right = 'read' | 'write';
export type PermissionType = Right | 'readwrite';

export interface Permission extends KeyRange {
  readonly type: PermissionType;
}

export function grants(permission: Permission, right: Right): boolean {
  return permission.type === 'readwrite' || permission.type === right;
}

/**
 * The intervals that the permissions grant, ordered by start. Those that touch or overlap are
 * merged. An empty range grants nothing.
 */
export function grantedIntervals(
  permissions: readonly Permission[],
  right: Right,
): readonly Interval[] {
  const merged: Interval[] = [];
  const intervals = permissions
    .filter((permission) => grants(permission, right))
    .map(interval)
    .filter((range) => !isEmptyInterval(range))
    .sort((a, b) => compareBytes(a.start, b.start));
  for (const next of intervals) {
    const last = merged.at(-1);
    if (!last || isBefore(last.end, next.start)) merged.push(next);
    else if (last.end && (!next.end || isBefore(last.end, next.end))) {
      merged[merged.length - 1] = { start: last.start, end: next.end, single: false };
    }
  }
  return merged;
}

/** Whether one of the merged intervals contains the whole wanted one. */
export function covers(granted: readonly Interval[], wanted: Interval): boolean {
  let [low, high] = [0, granted.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compareBytes(granted[middle]!.start, wanted.start) <= 0) low = middle + 1;
    else high = middle;
  }
  const found = granted[low - 1];
  return found !== undefined && !isBefore(found.end, wanted.end);
}

/** Whether one of the merged intervals has a part in common with the wanted one. */
export function overlaps(granted: readonly Interval[], wanted: Interval): boolean {
  return granted.some(
    ({ start, end }) => isBefore(start, wanted.end) && isBefore(wanted.start, end),
  );
}

/** The ranges between the merged intervals. */
export function gaps(granted: readonly Interval[]): KeyRange[] {
  const found: KeyRange[] = [];
  let reached: Bytes = FIRST_KEY;
  for (const { start, end } of granted) {
    if (isBefore(reached, start)) found.push({ key: reached, end: start });
    if (end === undefined) return found;
    reached = end;
  }
  return [...found, { key: reached, end: END_OF_KEYS }];
}

/** Compares the ends of intervals. Undefined is after the last key. */
function isBefore(a: Bytes | undefined, b: Bytes | undefined): boolean {
  if (a === undefined) return false;
  return b === undefined || compareBytes(a, b) < 0;
}

export function sameRange(a: KeyRange, b: KeyRange): boolean {
  const end = (range: KeyRange): Bytes => range.end ?? new Uint8Array(0);
  return compareBytes(a.key, b.key) === 0 && compareBytes(end(a), end(b)) === 0;
}
