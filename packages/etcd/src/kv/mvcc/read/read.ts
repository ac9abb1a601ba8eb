/** Reads keys and ranges from a table. For past revisions, the table comes from `past.ts`. */

import { HoldfastError } from 'holdfast';
import { type Bytes, compareBytes, copyBytes, EMPTY, type TableReader } from 'holdfast/internal';
import { type Interval, interval, isEmptyInterval, isSingle } from '../../model/range.ts';
import {
  hasFilter,
  type KeyValue,
  type RangeOperationResult,
  type RangeRequest,
  type Revision,
} from '../../model/transaction.ts';
import { NUMBER_READERS } from '../compare.ts';
import {
  createRevisionOf,
  decodeVersion,
  liveEnd,
  liveKey,
  modRevisionOf,
  type State,
  valueOfRecord,
} from '../layout.ts';
import {
  STEP_BYTES,
  STEP_RECORDS,
  type StepOptions,
  type Steps,
  scanInSteps,
  sortInSteps,
} from '../steps.ts';
import { bytesOfPair } from './read-limit.ts';

/** The revision at which a range is read. Throws if it is compacted or does not exist yet. */
export function readRevision(request: RangeRequest, state: State): Revision {
  const revision = request.revision ?? 0;
  if (revision <= 0) return state.revision;
  if (revision > state.revision) {
    throw new HoldfastError(
      'future-revision',
      `Revision ${revision} doesn't exist yet. The latest revision is ${state.revision}.`,
    );
  }
  if (revision < state.compactRevision) throw compactedError(revision, state);
  return revision;
}

/**
 * Like `readRevision`, within a transaction. As in etcd, a revision below 0 then counts as compacted, and not as the
 * newest. The exception is -1 before the first compaction, because that is etcd's compact revision until then.
 */
export function checkedRevisionInTxn(request: RangeRequest, state: State): Revision {
  const { revision = 0 } = request;
  const oldest = state.compactRevision || -1;
  if (revision < 0 && revision < oldest) throw compactedError(revision, state);
  return readRevision(request, state);
}

export function compactedError(revision: Revision, state: State): HoldfastError {
  const { compactRevision } = state;
  return new HoldfastError(
    'compacted',
    `Revision ${revision} has been compacted. The oldest readable revision is ${compactRevision}.`,
    { compactRevision },
  );
}

/**
 * Reads a range. In key order, ascending or descending, a page costs only as much as it contains. All other
 * orders read the whole range. `count` ignores filters and limit.
 */
export function* readRange(table: TableReader, request: RangeRequest): Steps<RangeOperationResult> {
  if (isSingle(request)) return readKey(request, table.get(liveKey(request.key), true));
  const range = interval(request);
  if (isEmptyInterval(range)) return { type: 'range', kvs: [], more: false, count: 0 };
  const count = table.count(liveKey(range.start), liveEnd(range.end));
  if (count === 0 || request.countOnly) return { type: 'range', kvs: [], more: false, count };
  const { sortTarget = 'key' } = request;
  const read =
    sortTarget === 'key' ? readByKey : sortTarget === 'value' ? readByValue : readByNumber;
  return { type: 'range', ...(yield* read(table, request, range)), count };
}

/** The answer for a single key, given its stored record. */
export function readKey(request: RangeRequest, record: Bytes | undefined): RangeOperationResult {
  const kvs: KeyValue[] = [];
  if (record && !request.countOnly && passes(record, request)) {
    kvs.push(decodeVersion(request.key, record, request.keysOnly));
  }
  return { type: 'range', kvs, more: false, count: record ? 1 : 0 };
}

interface Page {
  readonly kvs: readonly KeyValue[];
  readonly more: boolean;
}

/** Visits the records of a range that pass the filters of the request. */
function visitPassing(
  table: TableReader,
  request: RangeRequest,
  range: Interval,
  visit: (stored: Bytes, record: Bytes) => boolean,
  options: StepOptions = {},
): Steps<void> {
  const wanted = hasFilter(request)
    ? (stored: Bytes, record: Bytes) => !passes(record, request) || visit(stored, record)
    : visit;
  return scanInSteps(table, liveKey(range.start), liveEnd(range.end), wanted, options);
}

function decode(stored: Bytes, record: Bytes, keysOnly?: boolean): KeyValue {
  return decodeVersion(copyBytes(stored, 1), record, keysOnly);
}

function* readByKey(table: TableReader, request: RangeRequest, range: Interval): Steps<Page> {
  const { limit = 0, keysOnly, sortOrder } = request;
  const kvs: KeyValue[] = [];
  let more = false;
  const add = (stored: Bytes, record: Bytes): boolean => {
    more = limit > 0 && kvs.length === limit;
    if (!more) kvs.push(decode(stored, record, keysOnly));
    return !more;
  };
  yield* visitPassing(table, request, range, add, { reverse: sortOrder === 'descend' });
  return { kvs, more };
}

/** Up to this limit, a step may visit more records, because it copies few of them. */
const SMALL_PAGE = 32;

const FIELDS: Record<keyof typeof NUMBER_READERS, (kv: KeyValue) => number> = {
  version: (kv) => kv.version,
  create: (kv) => kv.createRevision,
  mod: (kv) => kv.modRevision,
};

/** Whether the limit is so small that the scan keeps only the best keys so far. On a tie the earlier key wins. */
function keepsOnlyBest({ limit = 0 }: RangeRequest): boolean {
  return limit > 0 && limit <= STEP_RECORDS;
}

/** Without a sort order the result is ascending. Ties stay in key order. */
function* readByNumber(table: TableReader, request: RangeRequest, range: Interval): Steps<Page> {
  const { limit = 0, keysOnly, sortOrder } = request;
  const target = request.sortTarget as keyof typeof FIELDS;
  const [field, storedField] = [FIELDS[target], NUMBER_READERS[target]];
  const sign = sortOrder === 'descend' ? -1 : 1;
  const order = (a: KeyValue, b: KeyValue) => sign * (field(a) - field(b));
  const cuts = keepsOnlyBest(request);
  let last = Number.POSITIVE_INFINITY;
  const all: KeyValue[] = [];
  let passing = 0;
  const add = (stored: Bytes, record: Bytes): boolean => {
    passing++;
    if (sign * storedField(record) >= last) return true;
    // With a small limit, most candidates are displaced later, so values are read only at the end.
    all.push(decode(stored, record, keysOnly || cuts));
    if (!cuts || all.length < 2 * limit + SMALL_PAGE) return true;
    all.sort(order).length = limit;
    last = sign * field(all[limit - 1]!);
    return true;
  };
  const readsOnlyHeader = cuts && limit <= SMALL_PAGE;
  yield* visitPassing(table, request, range, add, { readsOnlyHeader });
  const page = firstOf(yield* sortInSteps(all, order), limit, passing);
  return cuts && !keysOnly ? { ...page, kvs: yield* readValues(table, page.kvs) } : page;
}

function* readValues(table: TableReader, keys: readonly KeyValue[]): Steps<KeyValue[]> {
  const kvs: KeyValue[] = [];
  let bytes = 0;
  for (const { key } of keys) {
    if (bytes > STEP_BYTES) {
      yield;
      bytes = 0;
    }
    const kv = decodeVersion(key, table.get(liveKey(key), true)!);
    kvs.push(kv);
    bytes += bytesOfPair(kv);
  }
  return kvs;
}

/** Like `readByNumber`, but by value. Comparing long values is slow, so sorting happens between steps of the scan. */
function* readByValue(table: TableReader, request: RangeRequest, range: Interval): Steps<Page> {
  const { limit = 0, keysOnly, sortOrder } = request;
  const sign = sortOrder === 'descend' ? -1 : 1;
  const order = (a: KeyValue, b: KeyValue) => sign * compareBytes(a.value, b.value);
  const workOf = ({ value }: KeyValue) => 1 + (value.length * STEP_RECORDS) / STEP_BYTES;
  let last: Bytes | undefined;
  let all: KeyValue[] = [];
  let passing = 0;
  const add = (stored: Bytes, record: Bytes): boolean => {
    passing++;
    const isWanted = !last || sign * compareBytes(valueOfRecord(record), last) < 0;
    if (isWanted) all.push(decode(stored, record));
    return true;
  };
  for (const _ of visitPassing(table, request, range, add)) {
    yield;
    if (!keepsOnlyBest(request) || all.length < 2 * limit + SMALL_PAGE) continue;
    all = (yield* sortInSteps(all, order, workOf)).slice(0, limit);
    last = all[limit - 1]!.value;
  }
  const page = firstOf(yield* sortInSteps(all, order, workOf), limit, passing);
  return keysOnly ? { ...page, kvs: yield* withoutValues(page.kvs) } : page;
}

function* withoutValues(kvs: readonly KeyValue[]): Steps<KeyValue[]> {
  const keys: KeyValue[] = [];
  for (const kv of kvs) {
    keys.push({ ...kv, value: EMPTY });
    if (keys.length % STEP_RECORDS === 0) yield;
  }
  return keys;
}

function firstOf(sorted: readonly KeyValue[], limit: number, passing: number): Page {
  const more = limit > 0 && passing > limit;
  return { kvs: more ? sorted.slice(0, limit) : sorted, more };
}

function passes(record: Bytes, request: RangeRequest): boolean {
  if (!hasFilter(request)) return true;
  const { minModRevision = 0, maxModRevision = 0 } = request;
  const { minCreateRevision = 0, maxCreateRevision = 0 } = request;
  const mod = modRevisionOf(record);
  const create = createRevisionOf(record);
  return (
    mod >= minModRevision &&
    (maxModRevision === 0 || mod <= maxModRevision) &&
    create >= minCreateRevision &&
    (maxCreateRevision === 0 || create <= maxCreateRevision)
  );
}
