/**
 * Captures a table's state more cheaply than a snapshot, as long as it's never read. After a
 * snapshot, every change has to copy an index block. A savepoint just lists the added and removed
 * records, and undoes those changes if someone reads it.
 */
import type { Snapshot } from '../table.ts';
import type { OrderedTable } from './ordered-table.ts';
import type { Pin, RecordHeap } from './record-heap.ts';

export class Savepoint {
  readonly #table: OrderedTable;
  readonly #records: RecordHeap;
  readonly #added: number[] = [];
  readonly #removed: number[] = [];
  /** Keeps the listed records alive. It's `undefined` once we stop recording changes. */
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
   * Returns the table as of the savepoint, which is valid until `release`. The first call takes
   * time proportional to the number of changes since the savepoint.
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
