/**
 * A connection's open streams, indexed by ID.
 *
 * We avoid a Map because under heavy churn, it keeps rebuilding its table and holds on to dead
 * entries (see `base/unordered-set.ts`). Stream IDs only increase, so an array stays sorted and
 * supports binary search. Closing a stream leaves a gap, and we compact the array once it has more
 * gaps than streams.
 */
import type { Stream } from './stream.ts';

const GAPS_MIN = 16;

export class StreamTable {
  readonly #ids: number[] = [];
  readonly #streams: (Stream | undefined)[] = [];
  #size = 0;
  /** The memory of the request headers of all streams. */
  headerBytes = 0;

  get size(): number {
    return this.#size;
  }

  get(id: number): Stream | undefined {
    const at = this.#find(id);
    return at < 0 ? undefined : this.#streams[at];
  }

  /** The id must be greater than all earlier ones. */
  add(stream: Stream, headerBytes = 0): void {
    this.#ids.push(stream.id);
    this.#streams.push(stream);
    this.#size++;
    stream.headerBytes = headerBytes;
    this.headerBytes += headerBytes;
  }

  delete(id: number): void {
    const at = this.#find(id);
    const stream = at < 0 ? undefined : this.#streams[at];
    if (!stream) return;
    this.#streams[at] = undefined;
    this.#size--;
    this.headerBytes -= stream.headerBytes;
    if (this.#ids.length >= 2 * this.#size + GAPS_MIN) this.#closeGaps();
  }

  clear(): void {
    this.#ids.length = 0;
    this.#streams.length = 0;
    this.#size = 0;
    this.headerBytes = 0;
  }

  /** All open streams, in the order of their ids. */
  all(): Stream[] {
    return this.#streams.filter((stream): stream is Stream => stream !== undefined);
  }

  /** The index of the id, or -1. */
  #find(id: number): number {
    const ids = this.#ids;
    let low = 0;
    let high = ids.length - 1;
    // Most lookups are for the newest stream.
    if (ids[high] === id) return high;
    while (low <= high) {
      const middle = (low + high) >> 1;
      const found = ids[middle]!;
      if (found === id) return middle;
      if (found < id) low = middle + 1;
      else high = middle - 1;
    }
    return -1;
  }

  #closeGaps(): void {
    const open = this.all();
    this.clear();
    for (const stream of open) this.add(stream, stream.headerBytes);
  }
}
