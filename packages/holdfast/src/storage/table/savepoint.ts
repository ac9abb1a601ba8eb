/**
 * An earlier state of a table, cheaper than a snapshot if it is never read. After a snapshot, each change
 * copies a block of the index. A savepoint only lists the records that were added and removed, and undoes
 * these changes if it is read.
 */
import type { Snapshot } from '../table.ts';
import type { OrderedTable } from './ordered-table.ts';
import type { Pin, RecordHeap } from './record-heap.ts';

export class Savepoint {
  readonly #table: OrderedTable;
  readonly #records: RecordHeap;
  readonly #added: number[] = [];
  readonly #removed: number[] = [];
  /** Keeps the listed records. `undefined` once changes are no longer listed. */
  #pin: Pin | undefined;
  #snapshot: (OrderedTable & Snapshot) | undefined;

  constructor(table: OrderedTable, records: RecordHeap) {
    this.#table = table;
    this.#records = records;
    this.#pin = records.pin();
  }

  get isRecording(): boolean {
    return this.#pin !== undefined;
  }

  recordAdded(address: number): void {
    if (this.#pin) this.#added.push(address);
  }

  recordRemoved(address: number): void {
    if (this.#pin) this.#removed.push(address);
  }

  /**
   * The table at the savepoint, valid until `release`. The first call takes time in proportion to the changes since.
   */
  materialize(): OrderedTable {
    this.#snapshot ??= this.#undoChanges();
    return this.#snapshot;
  }

  release(): void {
    this.#unpin();
    this.#snapshot?.release();
  }

  #undoChanges(): OrderedTable & Snapshot {
    const records = this.#records;
    const snapshot = this.#table.snapshot();
    const added = new Set(this.#added);
    for (const address of added) snapshot.remove(records.key(address));
    for (const address of this.#removed) {
      if (!added.has(address)) snapshot.put(records.key(address), records.value(address));
    }
    this.#unpin();
    return snapshot;
  }

  #unpin(): void {
    if (this.#pin) this.#records.release(this.#pin);
    this.#pin = undefined;
  }
}
