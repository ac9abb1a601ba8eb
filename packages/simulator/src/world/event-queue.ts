/**
 * A priority queue of future events, ordered by time and then by insertion order. It's a 4-ary heap
 * on typed arrays, so that long queues stay in the CPU cache.
 */
export class EventQueue<T> {
  size = 0;
  /** The time of the most recently removed event. */
  nowMs = 0;
  #added = 0;
  #times = new Float64Array(64);
  #orders = new Float64Array(64);
  #slots = new Int32Array(64);
  readonly #events: (T | undefined)[] = [];
  readonly #free: number[] = [];

  push(atMs: number, event: T): void {
    if (this.size === this.#times.length) this.#grow();
    const slot = this.#free.pop() ?? this.#events.length;
    this.#events[slot] = event;
    this.#rise(this.size++, atMs, this.#added++, slot);
  }

  /** Removes and returns the next event. */
  pop(): T | undefined {
    if (this.size === 0) return undefined;
    const slot = this.#slots[0]!;
    const event = this.#events[slot];
    this.#events[slot] = undefined;
    this.#free.push(slot);
    this.nowMs = this.#times[0]!;
    const last = --this.size;
    if (last > 0) this.#sink(this.#times[last]!, this.#orders[last]!, this.#slots[last]!);
    return event;
  }

  /** The time of the next event, or infinity. */
  get nextMs(): number {
    return this.size === 0 ? Number.POSITIVE_INFINITY : this.#times[0]!;
  }

  #rise(from: number, time: number, order: number, slot: number): void {
    let at = from;
    while (at > 0) {
      const parent = (at - 1) >> 2;
      // The new event is the latest one added, so it stays behind any events with the same time.
      if (this.#times[parent]! <= time) break;
      this.#move(parent, at);
      at = parent;
    }
    this.#set(at, time, order, slot);
  }

  #sink(time: number, order: number, slot: number): void {
    let at = 0;
    for (let first = 1; first < this.size; first = at * 4 + 1) {
      const end = Math.min(first + 4, this.size);
      let least = first;
      for (let child = first + 1; child < end; child++) {
        if (this.#isBefore(child, this.#times[least]!, this.#orders[least]!)) least = child;
      }
      if (!this.#isBefore(least, time, order)) break;
      this.#move(least, at);
      at = least;
    }
    this.#set(at, time, order, slot);
  }

  #isBefore(index: number, time: number, order: number): boolean {
    const other = this.#times[index]!;
    return other < time || (other === time && this.#orders[index]! < order);
  }

  #move(from: number, to: number): void {
    this.#set(to, this.#times[from]!, this.#orders[from]!, this.#slots[from]!);
  }

  #set(at: number, time: number, order: number, slot: number): void {
    this.#times[at] = time;
    this.#orders[at] = order;
    this.#slots[at] = slot;
  }

  #grow(): void {
    const length = this.size * 2;
    const [times, orders, slots] = [this.#times, this.#orders, this.#slots];
    this.#times = new Float64Array(length);
    this.#orders = new Float64Array(length);
    this.#slots = new Int32Array(length);
    this.#times.set(times);
    this.#orders.set(orders);
    this.#slots.set(slots);
  }
}
