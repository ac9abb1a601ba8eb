/** Limits how much one request changes, because all other requests wait for it. */
import type { Bytes } from '../base/bytes.ts';
import { HoldfastError } from '../model/errors.ts';

/** The largest change in one revision, including the former values. The log stores it in one record. */
const BYTES_MAX = 64 * 1024 * 1024;
/** To change this many keys takes about half a second. */
const KEYS_MAX = 100_000;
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

  constructor({ bytesMax = BYTES_MAX, requestBytesMax = Infinity }: ChangeLimitOptions = {}) {
    this.bytesMax = bytesMax;
    this.#valueBytesMax = requestBytesMax;
  }

  /** Starts the count for the next request. */
  reset(): void {
    this.#keys = 0;
    this.#bytes = 0;
    this.#valueBytes = 0;
  }

  /** Counts the change of one key. Errors: `invalid-argument`. */
  count(stored: Bytes, before: Bytes | undefined, valueBytes = 0): void {
    this.#bytes += writtenBytes(stored, before) + valueBytes;
    if (++this.#keys > KEYS_MAX || this.#bytes > this.bytesMax) throw tooMuchChanged(this.bytesMax);
    this.#valueBytes += valueBytes;
    if (this.#valueBytes > this.#valueBytesMax) throw tooMuchKept(this.#valueBytesMax);
  }
}

/** Bytes that a change writes: the former record in the log, and the key there, in the table and at its lease. */
export function writtenBytes(stored: Bytes, record: Bytes | undefined): number {
  return CHANGE_BYTES + 3 * stored.length + (record?.length ?? 0);
}

function tooMuchChanged(bytesMax: number): HoldfastError {
  return new HoldfastError(
    'invalid-argument',
    `one request may change at most ${KEYS_MAX} keys and write at most ${bytesMax} bytes, former ` +
      'values included: change them in parts, such as smaller ranges',
  );
}

function tooMuchKept(bytesMax: number): HoldfastError {
  return new HoldfastError(
    'invalid-argument',
    `the puts of one request may have values of at most ${bytesMax} bytes, including those that ignoreValue ` +
      'keeps: change the keys in several requests',
  );
}
