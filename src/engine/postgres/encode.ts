/**
 * Encodes requests as JSON for the functions in the database, and decodes their answers.
 *
 * The field names are short. In operations:
 *   o   the type: `p` put, `d` delete, `r` range, `t` nested transaction
 *   k   the key, in hex                 e   the end of the range, in hex
 *   v   the value or the revision       l   the lease
 *   pk  return the previous version     iv, il   keep the value, keep the lease
 *   n   the limit                       t, d     sort target, descending
 *   ko, co  keys only, count only       f   the four revision filters
 *   i   a single key
 * In transactions:
 *   c, s, f  comparisons, success branch, failure branch
 *   n, x, p  has nested transactions, needs checks, may put
 *   w        must be weighed
 *
 * The JSON contains only hex digits, decimal digits and fixed words, so it can be a quoted SQL literal.
 * `literal` verifies that.
 */

import { type Bytes, EMPTY } from '../../base/bytes.ts';
import { interval, type KeyRange } from '../../kv/model/range.ts';
import type {
  Compare,
  KeyValue,
  Operation,
  OperationResult,
  RangeRequest,
  TxnRequest,
} from '../../kv/model/transaction.ts';
import { mayPut } from '../../kv/model/txn-contents.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { BEYOND_KEYS, KEY_BYTES_MAX } from './sql/schema.ts';
import { mayBeTooLarge } from './weigh.ts';

export type Json = Readonly<Record<string, unknown>>;

/** Formats JSON as a quoted SQL literal. Throws if it contains a character that could end the quote. */
export function literal(value: unknown): string {
  const json = JSON.stringify(value);
  if (!/^[\x20-\x26\x28-\x5b\x5d-\x7e]*$/.test(json)) {
    throw new HoldfastError('internal', 'a request holds text that must not reach SQL');
  }
  return `'${json}'`;
}

export function hex(bytes: Bytes): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex');
}

export function unhex(text: string): Bytes {
  if (text.length === 0) return EMPTY;
  const from = Buffer.from(text, 'hex');
  return new Uint8Array(from.buffer, from.byteOffset, from.byteLength);
}

/** Truncates a bound to one byte more than the longest key. It selects the same keys, and keeps the message short. */
export function boundToHex(bound: Bytes | undefined): string {
  return bound === undefined ? BEYOND_KEYS : hex(bound.subarray(0, KEY_BYTES_MAX + 1));
}

/** The start and end of a range. An unbounded range gets an end above all possible keys. */
function bounds(range: KeyRange): { readonly k: string; readonly e: string } {
  const { start, end } = interval(range);
  return { k: boundToHex(start), e: boundToHex(end) };
}

export function encodeRange(request: RangeRequest): Json {
  const { limit = 0, revision = 0, sortTarget, sortOrder } = request;
  const { minModRevision = 0, maxModRevision = 0 } = request;
  const { minCreateRevision = 0, maxCreateRevision = 0 } = request;
  const filters = [minModRevision, maxModRevision, minCreateRevision, maxCreateRevision];
  return {
    o: 'r',
    ...bounds(request),
    ...(interval(request).single && { i: 1 }),
    ...(limit > 0 && { n: clampNumber(limit) }),
    ...(revision > 0 && { v: clampNumber(revision) }),
    ...(sortTarget !== undefined && { t: sortTarget }),
    ...(sortOrder === 'descend' && { d: 1 }),
    ...(request.keysOnly && { ko: 1 }),
    ...(request.countOnly && { co: 1 }),
    ...(filters.some(Boolean) && { f: filters.map(clampNumber) }),
  };
}

export function encodeTxn(request: TxnRequest): Json {
  const { compare = [], success = [], failure = [] } = request;
  const operations = [...success, ...failure];
  return {
    o: 'txn',
    ...encodeBranches(compare, success, failure),
    ...(operations.some((op) => op.type === 'txn') && { n: 1 }),
    ...(operations.some(needsCheck) && { x: 1 }),
    ...(mayPut(request) && { p: 1 }),
    ...(mayBeTooLarge(request) && { w: 1 }),
  };
}

function encodeBranches(
  compare: readonly Compare[],
  success: readonly Operation[],
  failure: readonly Operation[],
): Json {
  return {
    c: compare.map(encodeCompare),
    s: success.map(encodeOperation),
    f: failure.map(encodeOperation),
  };
}

function encodeOperation(operation: Operation): Json {
  switch (operation.type) {
    case 'range':
      return encodeRange(operation);
    case 'delete':
      return { o: 'd', ...bounds(operation), ...(operation.prevKv && { pk: 1 }) };
    case 'put':
      return {
        o: 'p',
        k: hex(operation.key),
        ...(operation.ignoreValue ? { iv: 1 } : { v: hex(operation.value ?? EMPTY) }),
        ...(operation.ignoreLease ? { il: 1 } : encodeLease(operation.lease)),
        ...(operation.prevKv && { pk: 1 }),
      };
    case 'txn': {
      const { compare = [], success = [], failure = [] } = operation;
      return { o: 't', ...encodeBranches(compare, success, failure), n: 1 };
    }
  }
}

function encodeLease(lease: bigint | undefined): Json {
  return lease === undefined || lease === 0n ? {} : { l: clampInt64(lease) };
}

function encodeCompare(compare: Compare): Json {
  const { target, result } = compare;
  const value =
    target === 'value'
      ? hex(compare.value)
      : target === 'lease'
        ? clampInt64(compare.value)
        : String(clampNumber(compare.value));
  return { ...bounds(compare), t: target, r: result, v: value };
}

/** Clamps a number to 64 bits. This does not change comparisons, because no lease has such an id. */
function clampInt64(value: bigint): string {
  const most = 2n ** 63n - 1n;
  return String(value > most ? most : value < -most ? -most : value);
}

/**
 * Clamps a number to 2^53. This changes no result, because revisions, versions and counts are much smaller.
 */
function clampNumber(value: number): number {
  if (Number.isNaN(value)) throw invalidArgument('NaN is not a number here');
  return Math.max(-(2 ** 53), Math.min(2 ** 53, Math.trunc(value)));
}

function needsCheck(operation: Operation): boolean {
  if (operation.type === 'txn') return true;
  if (operation.type === 'range') return (operation.revision ?? 0) > 0;
  if (operation.type === 'delete') return false;
  return Boolean(operation.lease || operation.ignoreValue || operation.ignoreLease);
}

/** `[key, value, created, modified, version, lease]` */
export type KvJson = readonly [string, string, number, number, number, string];

export function decodeKv([key, value, created, modified, version, lease]: KvJson): KeyValue {
  return {
    key: unhex(key),
    value: unhex(value),
    createRevision: created,
    modRevision: modified,
    version,
    lease: lease === '0' ? 0n : BigInt(lease),
  };
}

/** The result of one operation. Its fields depend on the type of the operation. */
export interface ResultJson {
  readonly r?: readonly KvJson[];
  readonly m?: boolean;
  readonly n?: number;
  readonly d?: number;
  readonly p?: KvJson | readonly KvJson[];
  readonly ok?: boolean;
  readonly o?: readonly ResultJson[];
}

export function decodeRange({ r = [], m = false, n = 0 }: ResultJson): {
  readonly kvs: readonly KeyValue[];
  readonly more: boolean;
  readonly count: number;
} {
  return { kvs: r.map(decodeKv), more: m, count: n };
}

export function decodeResults(
  operations: readonly Operation[],
  results: readonly ResultJson[],
): readonly OperationResult[] {
  return operations.map((operation, i) => decodeResult(operation, results[i] ?? {}));
}

function decodeResult(operation: Operation, result: ResultJson): OperationResult {
  switch (operation.type) {
    case 'range':
      return { type: 'range', ...decodeRange(result) };
    case 'put':
      return { type: 'put', prevKv: result.p && decodeKv(result.p as KvJson) };
    case 'delete': {
      const former = (result.p ?? []) as readonly KvJson[];
      return { type: 'delete', deleted: result.d ?? 0, prevKvs: former.map(decodeKv) };
    }
    case 'txn': {
      const succeeded = result.ok === true;
      const taken = (succeeded ? operation.success : operation.failure) ?? [];
      return { type: 'txn', succeeded, results: decodeResults(taken, result.o ?? []) };
    }
  }
}
