/**
 * A group of commits that are made durable with a single write. Each change is applied to the table
 * immediately, and also encoded for the journal.
 */
import type { Bytes } from '../../../base/bytes.ts';
import type { OrderedTable } from '../../table/ordered-table.ts';
import type { Savepoint } from '../../table/savepoint.ts';
import type { ScanOptions, Table } from '../../table.ts';
import { encodedBytes, writePut, writeRemove } from './changes.ts';
import { BATCH_HEAD } from './format.ts';

/** The size at which a batch stops accepting commits. Reserved disk space scales with it. */
export const BATCH_BYTES: number = 2 ** 15;
const BUFFER_BYTES = 2 ** 16;
/** Buffers larger than this aren't reused. */
const BUFFER_BYTES_KEPT = 2 ** 22;

export interface PendingCommit {
  run(table: Table): void;
  resolve(): void;
  reject(error: unknown): void;
}

export class Batch implements Table {
  readonly commits: PendingCommit[] = [];
  /** The table before the batch. Readers see this until the batch is durable. */
  readonly before: Savepoint;
  readonly #table: OrderedTable;
  #buffer: Bytes;
  #length = BATCH_HEAD;

  constructor(table: OrderedTable, buffer: Bytes = new Uint8Array(BUFFER_BYTES)) {
    this.#table = table;
    this.#buffer = buffer;
    this.before = table.savepoint();
  }

  /** The encoded changes, preceded by space for the batch header. */
  get bytes(): Bytes {
    return this.#buffer;
  }

  get length(): number {
    return this.#length;
  }

  get isEmpty(): boolean {
    return this.#length === BATCH_HEAD;
  }

  /** The buffer, if it can be reused once this batch is durable. */
  get reusable(): Bytes | undefined {
    return this.#buffer.length <= BUFFER_BYTES_KEPT ? this.#buffer : undefined;
  }

  get(key: Bytes, borrow?: boolean): Bytes | undefined {
    return this.#table.get(key, borrow);
  }

  scan(
    start: Bytes,
    end: Bytes | undefined,
    visit: (key: Bytes, value: Bytes) => boolean,
    options?: ScanOptions,
  ): void {
    this.#table.scan(start, end, visit, options);
  }

  bytesOf(firstByte: number): number {
    return this.#table.bytesOf(firstByte);
  }

  put(key: Bytes, value: Bytes): void {
    this.#makeRoom(encodedBytes(key, value));
    this.#length = writePut(this.#buffer, this.#length, key, value);
    this.#table.put(key, value);
  }

  remove(key: Bytes): boolean {
    this.#makeRoom(encodedBytes(key, undefined));
    if (!this.#table.remove(key)) return false;
    this.#length = writeRemove(this.#buffer, this.#length, key);
    return true;
  }

  #makeRoom(bytes: number): void {
    const needed = this.#length + bytes;
    if (needed <= this.#buffer.length) return;
    const larger = new Uint8Array(2 * needed);
    larger.set(this.#buffer.subarray(0, this.#length));
    this.#buffer = larger;
  }
}
