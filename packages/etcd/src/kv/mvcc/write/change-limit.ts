/** Limits how much one request can change, because all other requests have to wait for it. */

import type { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import type { Bytes } from 'holdfast/internal';

/** The largest change in one revision, including the former values. The log stores it in one record. */
const BYTES_MAX = 64 * 1024 * 1024;
/** Changing this many keys takes half a second, or a few seconds with leases on a busy machine. */
const KEYS_MAX = 100_000;
/**
 * A request that reads too much is refused after its writes, which must then be undone. A client could repeat that
 * without end. So a change above these limits may have only one read, because a single read is never refused.
 */
const UNDONE_KEYS_MAX = 4_096;
const UNDONE_BYTES_MAX = 16 * 1024 * 1024;
/** An upper bound for what a store writes for a change besides keys and values. */
const CHANGE_BYTES = 64;

export interface ChangeLimitOptions {
  readonly bytesMax?: number;
  /** Limits the new values, including those that `ignoreValue` copies. A store reserves disk space for this much. */
  readonly requestBytesMax?: number;
}

export class ChangeLimit {
  readonly bytesMax: number;
  readonly #valueBytesMax: number;
  #keys = 0;
  #bytes = 0;
  #valueBytes = 0;
  #reads = 0;

  constructor({ bytesMax = BYTES_MAX, requestBytesMax = Infinity }: ChangeLimitOptions = {}) {
    this.bytesMax = bytesMax;
    this.#valueBytesMax = requestBytesMax;
  }

  /** Starts the count for the next request. */
  reset(): void {
    this.#keys = 0;
    this.#bytes = 0;
    this.#valueBytes = 0;
    this.#reads = 0;
  }

  countRead(): void {
    this.#reads++;
  }

  /** Call this when all changes and reads are counted. Errors: `invalid-argument`. */
  checkReads(): void {
    if (this.#reads <= 1) return;
    const formerBytes = this.#bytes - this.#valueBytes;
    if (this.#keys > UNDONE_KEYS_MAX || formerBytes > UNDONE_BYTES_MAX)
      throw readsBesideLargeChange();
  }

  /** Counts the change of one key. Errors: `invalid-argument`. */
  count(stored: Bytes, before: Bytes | undefined, valueBytes = 0): void {
    this.#bytes += writtenBytes(stored, before) + valueBytes;
    if (++this.#keys > KEYS_MAX || this.#bytes > this.bytesMax) throw tooMuchChanged(this.bytesMax);
    this.#valueBytes += valueBytes;
    if (this.#valueBytes > this.#valueBytesMax) throw tooMuchKept(this.#valueBytesMax);
  }
}

/** Bytes that a change writes: the former record (in the log) and the key three times (log, live key, attachment). */
export function writtenBytes(stored: Bytes, record: Bytes | undefined): number {
  return CHANGE_BYTES + 3 * stored.length + (record?.length ?? 0);
}

function tooMuchChanged(bytesMax: number): HoldfastError {
  return invalidArgument(
    `A request can change at most ${KEYS_MAX} keys and write at most ${bytesMax} bytes, including previous ` +
      'values. Split it into several requests, for example by using smaller ranges.',
  );
}

function readsBesideLargeChange(): HoldfastError {
  return invalidArgument(
    `A transaction that changes more than ${UNDONE_KEYS_MAX} keys or replaces more than ${UNDONE_BYTES_MAX} bytes ` +
      'can read only one range. Read the other ranges in a separate request.',
  );
}

function tooMuchKept(bytesMax: number): HoldfastError {
  return invalidArgument(
    `A request can put at most ${bytesMax} bytes of values, including values kept by ignoreValue. ` +
      'Split the puts across several requests.',
  );
}
