/** Evaluates read-only transactions against a single view of the table, without a commit. */
import type { Bytes, TableReader } from 'holdfast/internal';
import { interval, isEmptyInterval, isSingle } from '../../model/range.ts';
import {
  type Compare,
  keysVisited,
  type OperationResult,
  type RangeOperation,
  type RangeOperationResult,
  type RangeRequest,
  type TxnRequest,
} from '../../model/transaction.ts';
import { satisfies, valueBytesCompared } from '../compare.ts';
import { liveEnd, liveKey } from '../layout.ts';
import { countSteps, STEP_BYTES, STEP_RECORDS, type Steps, scanInSteps } from '../steps.ts';
import { bytesOfPair, PAST_STEP_BYTES, ReadLimit, VISIT_BYTES } from './read-limit.ts';

export interface ReadTxnResult {
  readonly succeeded: boolean;
  readonly results: readonly OperationResult[];
}

/** Reads a range of the same table at the requested revision. */
type ReadRange = (request: RangeRequest) => Steps<RangeOperationResult>;

export function readTxn(
  table: TableReader,
  request: TxnRequest,
  read: ReadRange,
): Steps<ReadTxnResult> {
  return new TxnReader(table, read).run(request);
}

/** Counted toward a step for each comparison and operation, even if it reads nothing. */
const OPERATION_BYTES = 256;

class TxnReader {
  readonly #table: TableReader;
  readonly #read: ReadRange;
  readonly #limit = new ReadLimit();
  /** Bytes that were read since the last `yield` between two ranges. */
  #stepBytes = 0;

  constructor(table: TableReader, read: ReadRange) {
    this.#table = table;
    this.#read = read;
  }

  *run(request: TxnRequest): Steps<ReadTxnResult> {
    const succeeded = yield* this.#allHold(request.compare ?? []);
    const results: OperationResult[] = [];
    for (const operation of (succeeded ? request.success : request.failure) ?? []) {
      if (this.#isStepOver()) yield;
      if (operation.type === 'range') results.push(yield* this.#range(operation));
      else if (operation.type === 'txn') {
        results.push({ type: 'txn', ...(yield* this.run(operation)) });
      }
    }
    return { succeeded, results };
  }

  /** Many short ranges take as long as a long one, so there must be a `yield` between them, too. */
  #isStepOver(): boolean {
    this.#stepBytes += OPERATION_BYTES;
    if (this.#stepBytes < STEP_BYTES) return false;
    this.#stepBytes = 0;
    return true;
  }

  #count(bytes: number): void {
    this.#stepBytes += bytes;
    this.#limit.add(bytes);
  }

  *#range(request: RangeOperation): Steps<RangeOperationResult> {
    let pastSteps = request.revision ? 1 : 0;
    const steps = this.#read(request);
    const result = yield* pastSteps ? countSteps(steps, () => pastSteps++) : steps;
    const { kvs, count } = result;
    let bytes = VISIT_BYTES * keysVisited(request, count) + PAST_STEP_BYTES * pastSteps;
    for (let at = 0; at < kvs.length; at++) {
      bytes += bytesOfPair(kvs[at]!);
      if (at % STEP_RECORDS === STEP_RECORDS - 1) yield;
    }
    this.#count(bytes);
    return result;
  }

  *#allHold(compares: readonly Compare[]): Steps<boolean> {
    for (const compare of compares) {
      if (this.#isStepOver()) yield;
      if (!(yield* this.#satisfies(compare))) return false;
    }
    return true;
  }

  *#satisfies(compare: Compare): Steps<boolean> {
    if (isSingle(compare)) {
      return satisfies(compare, this.#table.get(liveKey(compare.key), true));
    }
    const range = interval(compare);
    if (isEmptyInterval(range)) return satisfies(compare, undefined);
    let visited = 0;
    let bytes = 0;
    let all = true;
    const visit = (_stored: Bytes, record: Bytes): boolean => {
      visited++;
      bytes += VISIT_BYTES + Math.min(record.length, valueBytesCompared(compare));
      all = satisfies(compare, record);
      return all;
    };
    const [start, end] = [liveKey(range.start), liveEnd(range.end)];
    yield* scanInSteps(this.#table, start, end, visit, {
      readsOnlyHeader: compare.target !== 'value',
    });
    this.#count(bytes);
    return visited === 0 ? satisfies(compare, undefined) : all;
  }
}
