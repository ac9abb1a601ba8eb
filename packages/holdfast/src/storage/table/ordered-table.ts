/**
 * The in-memory ordered table behind a directory's store. Keys are partitioned by their first
 * byte, with one sorted index per partition. Records live outside the JavaScript heap, and
 * snapshots take microseconds.
 */
import { type Bytes, compareBytes } from '../../base/bytes.ts';
import type { ScanOptions, Snapshot, Table } from '../table.ts';
import { addToList, CHUNK_BYTES, type Pin, RecordHeap, type RecordList } from './record-heap.ts';
import { Savepoint } from './savepoint.ts';
import { SortedIndex } from './sorted-index.ts';

export class OrderedTable implements Table {
  readonly #records: RecordHeap;
  readonly #indexes: (SortedIndex | undefined)[];
  /** In a snapshot, the pin that keeps its records in memory. */
  readonly #pin: Pin | undefined;
  /** In a snapshot, the records added to it. All its other records belong to the original table. */
  readonly #own: RecordList = { lists: [], bytes: 0 };
  #savepoint: Savepoint | undefined;

  constructor(
    records: RecordHeap = new RecordHeap(),
    indexes: (SortedIndex | undefined)[] = new Array(256).fill(undefined),
    pin?: Pin,
  ) {
    this.#records = records;
    this.#indexes = indexes;
    this.#pin = pin;
  }

  /** Total size of all records, including those that only snapshots still use. */
  get usedBytes(): number {
    return this.#records.usedBytes;
  }

  /** Total size of the records visible in this table or snapshot. */
  get recordBytes(): number {
    let bytes = 0;
    // Every write to a full store calls this, and a loop is several times as fast as `reduce`.
    for (const index of this.#indexes) if (index) bytes += index.bytes;
    return bytes;
  }

  get recordCount(): number {
    return this.#indexes.reduce((count, index) => count + (index?.count ?? 0), 0);
  }

  /** Total memory allocated for records. */
  get allocatedBytes(): number {
    return this.#records.allocatedBytes;
  }

  get(key: Bytes, borrow = false): Bytes | undefined {
    const index = this.#indexes[key[0]!];
    return index?.seek(key) ? this.#records.value(index.address, borrow) : undefined;
  }

  put(key: Bytes, value: Bytes): void {
    const index = this.#index(key[0]!);
    if (index.seek(key)) {
      const former = index.address;
      index.replace(this.#add(key, value));
      this.#discard(former);
    } else index.insert(this.#add(key, value));
  }

  remove(key: Bytes): boolean {
    const index = this.#indexes[key[0]!];
    if (!index?.seek(key)) return false;
    const former = index.address;
    index.remove();
    this.#discard(former);
    return true;
  }

  scan(
    start: Bytes,
    end: Bytes | undefined,
    visit: (key: Bytes, value: Bytes) => boolean,
    { borrow = false }: ScanOptions = {},
  ): void {
    const records = this.#records;
    const show = (address: number): boolean =>
      visit(records.key(address, borrow), records.value(address, borrow));
    for (const index of this.#between(start, end)) {
      const { from, to } = index.interval(start, end);
      if (!index.visit(from, to, show)) return;
    }
  }

  bytesOf(firstByte: number): number {
    return this.#indexes[firstByte]?.bytes ?? 0;
  }

  /** Takes a snapshot. You can also take a snapshot of a snapshot. */
  snapshot(): OrderedTable & Snapshot {
    const pin = this.#records.pin(this.#pin);
    const indexes = this.#indexes.map((index) => index?.copy());
    const copy = new OrderedTable(this.#records, indexes, pin);
    let isPinned = true;
    const release = (): void => {
      if (!isPinned) return;
      isPinned = false;
      this.#records.removeAll(copy.#own);
      this.#records.release(pin);
    };
    return Object.assign(copy, { release });
  }

  /**
   * Creates a savepoint, which isn't supported on snapshots. Only the newest savepoint records
   * changes, so the previous one is materialized first.
   */
  savepoint(): Savepoint {
    if (this.#savepoint?.isRecording) this.#savepoint.materialize();
    this.#savepoint = new Savepoint(this, this.#records);
    return this.#savepoint;
  }

  /**
   * Yields all records in key order, in the checkpoint format. Each chunk starts with `headBytes`
   * of space for the caller, and is only valid until the next chunk. The table must not change
   * during iteration.
   */
  *chunks(headBytes: number): Generator<Bytes> {
    const usual = new Uint8Array(headBytes + CHUNK_BYTES);
    let chunk = usual;
    let end = headBytes;
    for (const index of this.#indexes) {
      for (const addresses of index?.addresses() ?? []) {
        for (let i = 0; i < addresses.length; i++) {
          const bytes = this.#records.bytesAt(addresses[i]!);
          if (end + bytes > chunk.length) {
            if (end > headBytes) yield chunk.subarray(0, end);
            chunk = bytes > CHUNK_BYTES ? new Uint8Array(headBytes + bytes) : usual;
            end = headBytes;
          }
          chunk.set(this.#records.record(addresses[i]!), end);
          end += bytes;
        }
      }
    }
    if (end > headBytes) yield chunk.subarray(0, end);
  }

  /** Adds the records in a chunk from `chunks`. Their keys must sort after all existing keys. */
  appendChunk(memory: Bytes): void {
    this.#records.appendChunk(memory, (firstByte, addresses, bytes) =>
      this.#index(firstByte).append(addresses, bytes),
    );
  }

  /** Moves a few records if deletes have left a lot of memory unused. Returns whether any moved. */
  defragment(): boolean {
    // Look up all the records before moving any, because moving the last one frees their chunk.
    const records = this.#records
      .evacuateSparsest()
      .filter((address) => this.#isCurrentRecord(address));
    for (const address of records) {
      const key = this.#records.key(address);
      const index = this.#index(key[0]!);
      index.seek(key);
      index.replace(this.#add(key, this.#records.value(address)));
      this.#discard(address);
    }
    return records.length > 0;
  }

  #add(key: Bytes, value: Bytes): number {
    const address = this.#records.add(key, value);
    if (this.#pin) addToList(this.#own, address, this.#records.bytesAt(address));
    this.#savepoint?.recordAdded(address);
    return address;
  }

  /** A no-op in a snapshot, which frees its own records when it's released. */
  #discard(address: number): void {
    if (this.#pin) return;
    this.#savepoint?.recordRemoved(address);
    this.#records.remove(address);
  }

  #isCurrentRecord(address: number): boolean {
    const key = this.#records.key(address, true);
    const index = this.#indexes[key[0]!];
    return index?.seek(key) === true && index.address === address;
  }

  #index(firstByte: number): SortedIndex {
    this.#indexes[firstByte] ??= new SortedIndex(this.#records);
    return this.#indexes[firstByte];
  }

  #between(start: Bytes, end: Bytes | undefined): SortedIndex[] {
    const found: SortedIndex[] = [];
    if (end && compareBytes(end, start) <= 0) return found;
    for (let first = start[0] ?? 0; first <= (end ? (end[0] ?? 0) : 255); first++) {
      const index = this.#indexes[first];
      if (index) found.push(index);
    }
    return found;
  }
}
