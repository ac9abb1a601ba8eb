/**
 * Limits how much data one transaction can read. A small request can contain thousands of ranges
 * that all return the same keys, so its response could otherwise exhaust memory.
 */
import { HoldfastError } from 'holdfast';
import type { KeyValue } from '../../model/transaction.ts';
import { STEP_RECORDS } from '../steps.ts';

const READ_BYTES_MAX = 64 * 1024 * 1024;
/** The memory that a key takes in an answer besides its name and value. */
export const PAIR_BYTES = 256;
/** Counted for each visited key. A million of them take about 70 ms. */
export const VISIT_BYTES = 64;
/** Counted for each step of a read at an earlier revision, because the rollback may be long. */
export const PAST_STEP_BYTES: number = STEP_RECORDS * VISIT_BYTES;

export class ReadLimit {
  #total = 0;
  #largest = 0;

  reset(): void {
    this.#total = 0;
    this.#largest = 0;
  }

  /** Counts one range. The largest range is exempt, because a range outside a transaction has no limit either. */
  add(bytes: number): void {
    this.#total += bytes;
    if (bytes > this.#largest) this.#largest = bytes;
    if (this.#total - this.#largest <= READ_BYTES_MAX) return;
    throw new HoldfastError(
      'too-many-operations',
      `The transaction reads more than ${READ_BYTES_MAX} bytes, not counting its largest range. Split the reads across several requests.`,
    );
  }
}

export function bytesOfPair({ key, value }: KeyValue): number {
  return PAIR_BYTES + key.length + value.length;
}
