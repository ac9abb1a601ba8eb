/**
 * Expresses long computations as generators, where each `yield` lets other work run. A short
 * computation finishes before its first `yield`, so the same code can serve small requests
 * immediately.
 */
import { type Bytes, copyBytes, type TableReader } from 'holdfast/internal';
import { keyAfter } from '../model/range.ts';

export type Steps<T> = Generator<undefined, T, undefined>;

/** Work between two yields: a fraction of a millisecond. */
export const STEP_RECORDS = 1_024;
export const STEP_BYTES: number = 256 * 1_024;
export const STEP_HEADERS = 4_096;

export interface StepOptions {
  /** From the last key to the first. */
  readonly reverse?: boolean;
  /** `visit` reads only the first bytes of each record, so a step may visit more of them. */
  readonly readsOnlyHeader?: boolean;
}

/** Runs the first step. Returns the result if that was enough; otherwise the computation is cancelled. */
export function tryInOneStep<T>(steps: Steps<T>): { readonly value: T } | undefined {
  const first = steps.next();
  if (first.done) return first;
  // Runs the `finally` blocks. The value is not used.
  steps.return(undefined as T);
  return undefined;
}

/** Like `scan` with `borrow`, in steps. The table must not change between two steps. */
export function* scanInSteps(
  table: TableReader,
  start: Bytes,
  end: Bytes | undefined,
  visit: (key: Bytes, value: Bytes) => boolean,
  { reverse = false, readsOnlyHeader = false }: StepOptions = {},
): Steps<void> {
  let [from, to] = [start, end];
  const recordsMax = readsOnlyHeader ? STEP_HEADERS : STEP_RECORDS;
  for (;;) {
    let records = 0;
    let bytes = 0;
    let next: Bytes | undefined;
    table.scan(
      from,
      to,
      (key, value) => {
        if (records === recordsMax || bytes > STEP_BYTES) {
          next = copyBytes(key);
          return false;
        }
        records++;
        if (!readsOnlyHeader) bytes += value.length;
        return visit(key, value);
      },
      { reverse, borrow: true },
    );
    if (!next) return;
    if (reverse) to = keyAfter(next);
    else from = next;
    yield;
  }
}

/** Runs steps, and calls `onStep` at each `yield`. */
export function* countSteps<T>(steps: Steps<T>, onStep: () => void): Steps<T> {
  let result: T;
  const run = function* (): Steps<void> {
    result = yield* steps;
  };
  for (const _ of run()) {
    onStep();
    yield;
  }
  return result!;
}

/** A stable merge sort in steps. `workOf` is 1 for an item that is compared as fast as a number. */
export function* sortInSteps<T>(
  items: readonly T[],
  compare: (a: T, b: T) => number,
  workOf: (item: T) => number = () => 1,
): Steps<T[]> {
  let runs: T[][] = [];
  for (let start = 0, end = 0; start < items.length; start = end) {
    for (let work = 0; end < items.length && work < STEP_RECORDS; end++)
      work += workOf(items[end]!);
    runs.push(items.slice(start, end).sort(compare));
    if (end < items.length) yield;
  }
  while (runs.length > 1) {
    const merged: T[][] = [];
    for (let at = 0; at < runs.length; at += 2) {
      merged.push(yield* merge(runs[at]!, runs[at + 1] ?? [], { compare, workOf }));
    }
    runs = merged;
  }
  return runs[0] ?? [];
}

interface Order<T> {
  readonly compare: (a: T, b: T) => number;
  readonly workOf: (item: T) => number;
}

function* merge<T>(a: T[], b: T[], { compare, workOf }: Order<T>): Steps<T[]> {
  if (b.length === 0) return a;
  const merged: T[] = [];
  let work = 0;
  for (let i = 0, j = 0; i < a.length || j < b.length; ) {
    const isFromA = j === b.length || (i < a.length && compare(a[i]!, b[j]!) <= 0);
    const next = isFromA ? a[i++]! : b[j++]!;
    merged.push(next);
    work += workOf(next);
    if (work < 4 * STEP_RECORDS) continue;
    yield;
    work = 0;
  }
  return merged;
}
