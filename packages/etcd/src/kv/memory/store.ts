/** An in-memory store. The kv built on it passes the same conformance suite as every other kv. */
import { backendClosed } from 'holdfast/backend';
import {
  OrderedTable,
  type Snapshot,
  type Store,
  type Table,
  type TableReader,
} from 'holdfast/internal';

export class MemoryStore implements Store {
  readonly #table = new OrderedTable();
  #dataVersion = 0;
  #closed = false;

  get committed(): TableReader {
    return this.#table;
  }

  async commit<T>(work: (table: Table) => T): Promise<T> {
    if (this.#closed) throw backendClosed();
    this.#dataVersion++;
    const result = work(this.#table);
    this.#table.defragment();
    return result;
  }

  get dataVersion(): number {
    return this.#dataVersion;
  }

  /** Does nothing: no other process can take over this store. */
  ensureReadable(): void {}

  snapshot(): Snapshot {
    return this.#table.snapshot();
  }

  size(): { readonly totalBytes: number; readonly inUseBytes: number } {
    const { usedBytes, allocatedBytes } = this.#table;
    return { totalBytes: allocatedBytes, inUseBytes: usedBytes };
  }

  async close(): Promise<void> {
    this.#closed = true;
  }
}
