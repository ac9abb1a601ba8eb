/**
 * Validates a request's types, sizes, and limits, and checks for duplicate keys, without reading
 * the store. Throws a HoldfastError if the request is invalid.
 */

import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { type Bytes, binaryString, fromBinaryString } from 'holdfast/internal';
import { escapedLength, printable } from '../../base/keys.ts';
import { includesKey, interval, isEmptyInterval, isSingle, type KeyRange } from '../model/range.ts';
import type {
  Compare,
  DeleteOperation,
  LeaseId,
  Operation,
  PutOperation,
  RangeRequest,
  TxnRequest,
} from '../model/transaction.ts';
import { flattenTxn, someOperation } from '../model/txn-contents.ts';

export interface Limits {
  readonly keyBytesMax: number;
  readonly requestBytesMax: number;
  readonly operationsMax: number;
}

/** The most comparisons and operations in a transaction, including nested ones. They take about 50 ms. */
const ALL_OPERATIONS_MAX = 16_384;
const RESULTS = new Set(['=', '!=', '<', '>']);
const TARGETS = new Set(['version', 'create', 'mod', 'lease', 'value']);
const SORT_TARGETS = new Set(['key', 'version', 'create', 'mod', 'value']);

export function checkRange(request: RangeRequest): void {
  checkKeyRange(request);
  checkNumber(request.revision, 'revision');
  checkNumber(request.limit, 'limit');
  checkNumber(request.minModRevision, 'minModRevision');
  checkNumber(request.maxModRevision, 'maxModRevision');
  checkNumber(request.minCreateRevision, 'minCreateRevision');
  checkNumber(request.maxCreateRevision, 'maxCreateRevision');
  const { sortTarget, sortOrder } = request;
  if (sortTarget !== undefined && !SORT_TARGETS.has(sortTarget)) {
    throw invalidArgument(`"${sortTarget}" is not a valid sort target.`);
  }
  if (sortOrder !== undefined && sortOrder !== 'ascend' && sortOrder !== 'descend') {
    throw invalidArgument(`"${sortOrder}" is not a valid sort order.`);
  }
}

/** Counts of a transaction, with both branches and all nested transactions. */
export interface TxnCounts {
  /** Comparisons and operations. */
  operations: number;
  /** Puts and deletes. */
  writes: number;
  puts: number;
  /** Range reads with an explicit revision. */
  pastReads: number;
}

/** Returns the counts from the check, so that no other function has to traverse the transaction again. */
export function checkTxn(request: TxnRequest, limits: Limits): TxnCounts {
  const check = new TxnCheck(limits);
  const bytes = check.level(request, limits.operationsMax);
  if (bytes > limits.requestBytesMax) {
    throw new HoldfastError(
      'request-too-large',
      `The request has ${bytes} bytes of keys and values, but the limit is ${limits.requestBytesMax}.`,
    );
  }
  // A single write, the common case, has no duplicates.
  if (check.writesOfBranch > 1)
    for (const branch of [request.success, request.failure]) checkDuplicates(branch);
  return check;
}

function checkDuplicates(branch: readonly Operation[] = NONE): void {
  if (!mayWriteTwice({ success: branch })) return;
  const { operations } = flattenTxn({ success: branch });
  new DuplicateCheck(operations.filter((one) => one.type !== 'range')).run(branch);
}

/** A quick check that rules out duplicates for locks: their branches put a single key, which no delete covers. */
function mayWriteTwice(branch: TxnRequest): boolean {
  let put: PutOperation | undefined;
  const hasOtherPut = someOperation(branch, (one) => {
    if (one.type !== 'put') return false;
    const isOther = put !== undefined;
    put = one;
    return isOther;
  });
  if (hasOtherPut || !put) return hasOtherPut;
  const { key } = put;
  return someOperation(branch, (one) => one.type === 'delete' && includesKey(one, key));
}

const NONE: readonly never[] = [];

class TxnCheck implements TxnCounts {
  readonly #limits: Limits;
  /** Limits the total over all nesting levels, because a transaction is evaluated in one turn of the event loop. */
  readonly #allOperationsMax: number;
  operations = 0;
  writes = 0;
  puts = 0;
  pastReads = 0;
  /** The writes in the success or in the failure branch, whichever has more. */
  writesOfBranch = 0;

  constructor(limits: Limits) {
    this.#limits = limits;
    this.#allOperationsMax = Math.max(ALL_OPERATIONS_MAX, 3 * limits.operationsMax);
  }

  /** Checks a transaction and those nested in it. Returns the size of their keys and values. */
  level(request: TxnRequest, operationsMax: number): number {
    const { compare = NONE, success = NONE, failure = NONE } = request;
    const longest = Math.max(compare.length, success.length, failure.length);
    if (longest > operationsMax) {
      throw new HoldfastError(
        'too-many-operations',
        `The transaction has ${longest} operations in one list, but the limit for that list is ${operationsMax}.`,
      );
    }
    this.#count(compare.length + success.length + failure.length);
    let bytes = 0;
    for (const condition of compare) bytes += checkCompare(condition);
    const nestedMax = operationsMax - longest;
    const before = this.writes;
    for (const operation of success) bytes += this.#operation(operation, nestedMax);
    const between = this.writes;
    for (const operation of failure) bytes += this.#operation(operation, nestedMax);
    // Nested calls set this, too. The outermost call sets it last.
    this.writesOfBranch = Math.max(between - before, this.writes - between);
    return bytes;
  }

  #count(operations: number): void {
    this.operations += operations;
    const most = this.#allOperationsMax;
    if (this.operations <= most) return;
    throw new HoldfastError(
      'too-many-operations',
      `The transaction has more than ${most} comparisons and operations in total. Split it into smaller transactions.`,
    );
  }

  #operation(operation: Operation, nestedMax: number): number {
    switch (operation.type) {
      case 'range':
        checkRange(operation);
        if (operation.revision) this.pastReads++;
        return operation.key.length + (operation.end?.length ?? 0);
      case 'put':
        this.writes++;
        this.puts++;
        return checkPut(operation, this.#limits);
      case 'delete':
        this.writes++;
        checkKeyRange(operation);
        return operation.key.length + (operation.end?.length ?? 0);
      case 'txn':
        return this.level(operation, nestedMax);
      default:
        throw invalidArgument('The transaction contains an unknown operation.');
    }
  }
}

function checkPut(put: PutOperation, limits: Limits): number {
  checkKey(put.key);
  if (put.value !== undefined) checkBytes(put.value, 'A value');
  if (put.lease !== undefined) checkLease(put.lease);
  // Zero bytes count twice, so a key of up to half the limit is always short enough.
  if (put.key.length * 2 > limits.keyBytesMax && escapedLength(put.key) > limits.keyBytesMax) {
    throw new HoldfastError(
      'key-too-large',
      `The key is ${put.key.length} bytes long, but the limit is ${limits.keyBytesMax}. Each zero byte counts twice.`,
    );
  }
  if (put.ignoreValue && put.value !== undefined && put.value.length > 0) {
    throw new HoldfastError('value-provided', 'A put with ignoreValue must not have a value.');
  }
  if (put.ignoreLease && put.lease !== undefined && put.lease !== 0n) {
    throw new HoldfastError('lease-provided', 'A put with ignoreLease must not have a lease.');
  }
  return put.key.length + (put.value?.length ?? 0);
}

function checkCompare(condition: Compare): number {
  checkKeyRange(condition);
  if (!RESULTS.has(condition.result)) {
    throw invalidArgument(`"${condition.result}" is not a valid comparison operator.`);
  }
  if (!TARGETS.has(condition.target)) {
    throw invalidArgument(`"${condition.target}" is not a valid comparison target.`);
  }
  const { key, target, value } = condition;
  if (target === 'value') checkBytes(value, 'A value');
  else if (target === 'lease') checkLease(value);
  else checkNumber(value, target);
  return key.length + (target === 'value' ? value.length : 8);
}

// JavaScript callers may pass strings or numbers by mistake. Inside a commit these would damage the store.

function checkBytes(value: Bytes, what: string): void {
  if (value instanceof Uint8Array) return;
  throw invalidArgument(`${what} must be a Uint8Array, but got type ${typeof value}.`);
}

export function checkLease(id: LeaseId): void {
  if (typeof id === 'bigint') return;
  throw invalidArgument(`A lease ID must be a bigint, but got type ${typeof id}.`);
}

export function checkNumber(value: number | undefined, name: string): void {
  if (value === undefined || Number.isInteger(value)) return;
  throw invalidArgument(`${name} must be a whole number, but got the ${typeof value} ${value}.`);
}

function checkKeyRange({ key, end }: KeyRange): void {
  checkKey(key);
  if (end !== undefined) checkBytes(end, 'The end of a range');
}

function checkKey(key: Bytes): void {
  checkBytes(key, 'A key');
  if (key.length === 0) throw new HoldfastError('key-empty', "A key can't be empty.");
}

type WriteOperation = PutOperation | DeleteOperation;

/** The writes of a branch. Puts and single-key deletes are identified by the `binaryString` of their keys. */
interface Writes {
  /** Maps each key to its position in sort order (see `positionsOf`). */
  readonly puts: Map<string, number>;
  readonly deletes: Set<string>;
  readonly ranges: PositionRange[];
}

/** The positions of the keys in a deleted range; `end` is exclusive. */
interface PositionRange {
  readonly start: number;
  readonly end: number;
}

/** The most comparisons of a key with a deleted range in one transaction. They take about 20 ms. */
const RANGE_CHECKS_MAX = 1_000_000;

/**
 * Refuses branches that write a key twice, because one revision changes a key at most once. Two deletes of
 * the same key are allowed, and so are writes in the two branches of a nested transaction.
 */
class DuplicateCheck {
  readonly #positions: ReadonlyMap<string, number>;
  #rangeChecks = 0;

  constructor(writes: readonly WriteOperation[]) {
    const deletesRange = writes.some((one) => one.type === 'delete' && !isSingle(one));
    this.#positions = deletesRange ? positionsOf(writes) : new Map();
  }

  run(operations: readonly Operation[]): Writes {
    let writes: Writes = { puts: new Map(), deletes: new Set(), ranges: [] };
    for (const operation of operations) {
      if (operation.type === 'put') this.#addPut(operation, writes);
      else if (operation.type === 'delete') this.#addDelete(operation, writes);
      else if (operation.type === 'txn') {
        const { success = NONE, failure = NONE } = operation;
        const nested = merge(this.run(success), this.run(failure));
        this.#refuseOverlap(writes, nested);
        writes = merge(writes, nested);
      }
    }
    return writes;
  }

  #addPut({ key }: PutOperation, { puts, deletes, ranges }: Writes): void {
    const name = binaryString(key);
    if (puts.has(name) || deletes.has(name)) refuse(name);
    const position = this.#position(name);
    if (ranges.length > 0) this.#refuseInRanges(ranges, new Map([[name, position]]));
    puts.set(name, position);
  }

  #addDelete(operation: DeleteOperation, { puts, deletes, ranges }: Writes): void {
    const name = binaryString(operation.key);
    const { start, end, single } = interval(operation);
    if (single) {
      if (puts.has(name)) refuse(name);
      deletes.add(name);
    } else if (!isEmptyInterval({ start, end, single })) {
      const last = end ? this.#position(binaryString(end)) : Number.POSITIVE_INFINITY;
      const range = { start: this.#position(name), end: last };
      this.#refuseInRanges([range], puts);
      ranges.push(range);
    }
  }

  /** Without deleted ranges, positions are not used. */
  #position(name: string): number {
    return this.#positions.get(name) ?? 0;
  }

  #refuseOverlap(a: Writes, b: Writes): void {
    const [small, large] = bySize(a, b);
    for (const name of small.puts.keys()) {
      if (large.puts.has(name) || large.deletes.has(name)) refuse(name);
    }
    for (const name of small.deletes) if (large.puts.has(name)) refuse(name);
    this.#refuseInRanges(small.ranges, large.puts);
    this.#refuseInRanges(large.ranges, small.puts);
  }

  #refuseInRanges(ranges: readonly PositionRange[], puts: ReadonlyMap<string, number>): void {
    this.#rangeChecks += ranges.length * puts.size;
    if (this.#rangeChecks > RANGE_CHECKS_MAX) {
      throw new HoldfastError(
        'too-many-operations',
        'The transaction combines too many puts with range deletes. Split it into smaller transactions.',
      );
    }
    for (const [name, position] of puts) {
      for (const { start, end } of ranges) if (start <= position && position < end) refuse(name);
    }
  }
}

/**
 * Sorts the keys of all writes and the ends of deleted ranges, and returns the position of each. Comparing positions
 * costs the same for long keys as for short ones.
 */
function positionsOf(writes: readonly WriteOperation[]): ReadonlyMap<string, number> {
  const names = new Set<string>();
  for (const write of writes) {
    names.add(binaryString(write.key));
    if (write.type === 'delete' && write.end) names.add(binaryString(write.end));
  }
  return new Map([...names].sort().map((name, position) => [name, position]));
}

/** Moves the writes of the smaller set into the larger one, so that deep nesting costs hardly more than a flat list. */
function merge(a: Writes, b: Writes): Writes {
  const [small, large] = bySize(a, b);
  for (const [name, position] of small.puts) large.puts.set(name, position);
  for (const name of small.deletes) large.deletes.add(name);
  for (const range of small.ranges) large.ranges.push(range);
  return large;
}

function bySize(a: Writes, b: Writes): [small: Writes, large: Writes] {
  const size = ({ puts, deletes, ranges }: Writes) => puts.size + deletes.size + ranges.length;
  return size(a) < size(b) ? [a, b] : [b, a];
}

function refuse(name: string): never {
  const key = printable(fromBinaryString(name));
  throw new HoldfastError(
    'duplicate-key',
    `The transaction writes ${key} twice. Each key can only be written once.`,
  );
}
