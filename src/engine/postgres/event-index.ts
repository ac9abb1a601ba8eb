/** Finds the events of a key range, so that a watch does not have to look at those of all other keys. */
import { type Bytes, compareBytes } from '../../base/bytes.ts';
import type { Interval } from '../../kv/model/range.ts';
import type { Event } from '../../kv/model/watch/watch.ts';

export class EventIndex {
  readonly #events: readonly Event[];
  /** Positions in `#events`, sorted by key. */
  readonly #byKey: Uint32Array;

  constructor(events: readonly Event[]) {
    this.#events = events;
    const compare = (a: number, b: number): number =>
      compareBytes(events[a]!.kv.key, events[b]!.kv.key);
    this.#byKey = Uint32Array.from(events.keys()).sort(compare);
  }

  /** In their original order. */
  inRange({ start, end }: Interval): readonly Event[] {
    const { length } = this.#events;
    const from = this.#countBelow(start);
    const to = end ? this.#countBelow(end) : length;
    if (from >= to) return [];
    if (to - from === length) return this.#events;
    return Array.from(this.#byKey.slice(from, to).sort(), (at) => this.#events[at]!);
  }

  #countBelow(key: Bytes): number {
    let [low, high] = [0, this.#byKey.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (compareBytes(this.#events[this.#byKey[middle]!]!.kv.key, key) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
