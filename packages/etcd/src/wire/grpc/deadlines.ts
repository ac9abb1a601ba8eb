/**
 * Tracks the deadlines for many calls so that they can share one timer. Nearby deadlines share a
 * slot, so adding or removing a call usually doesn't allocate. The tradeoff is that a deadline can
 * fire late by up to 1/64 of its timeout or 8 ms, whichever is greater.
 */

import { type Indexed, UnorderedSet } from '../../base/unordered-set.ts';

/** An object with a deadline. Only `Deadlines` uses `index` and `deadlineSlot`. */
export interface Expiring extends Indexed {
  deadlineSlot: DeadlineSlot | undefined;
  onDeadline(): void;
}

/** All deadlines that expire together. */
export type DeadlineSlot = UnorderedSet<Expiring>;

const FINEST_MS = 8;

export class Deadlines {
  readonly #slots = new Map<number, DeadlineSlot>();
  #earliest = Number.POSITIVE_INFINITY;

  /** When `expire` should be called next; infinite without deadlines. */
  get nextAtMs(): number {
    return this.#earliest;
  }

  add(entry: Expiring, atMs: number, now: number): void {
    const distance = Math.max(0, atMs - now);
    const width = Math.max(FINEST_MS, 2 ** Math.floor(Math.log2(distance / 64 + 1)));
    const slotAt = Math.ceil(atMs / width) * width;
    const slot = this.#slots.get(slotAt) ?? new UnorderedSet<Expiring>();
    this.#slots.set(slotAt, slot);
    this.#earliest = Math.min(this.#earliest, slotAt);
    slot.add(entry);
    entry.deadlineSlot = slot;
  }

  remove(entry: Expiring): void {
    entry.deadlineSlot?.delete(entry);
    entry.deadlineSlot = undefined;
  }

  /** Calls `onDeadline` on one due entry per generator step. Entries added meanwhile wait for the next `expire`. */
  *expire(now: number): Generator<void> {
    const due: number[] = [];
    this.#earliest = Number.POSITIVE_INFINITY;
    for (const [atMs, slot] of this.#slots) {
      if (atMs <= now) due.push(atMs);
      else if (slot.size === 0) this.#slots.delete(atMs);
      else if (atMs < this.#earliest) this.#earliest = atMs;
    }
    const slots = due.sort((a, b) => a - b).map((atMs) => this.#slots.get(atMs)!);
    for (const atMs of due) this.#slots.delete(atMs);
    for (const slot of slots) {
      for (const entry of slot) {
        // The `onDeadline` of an earlier entry may have removed this entry.
        if (entry.deadlineSlot !== slot) continue;
        this.remove(entry);
        entry.onDeadline();
        yield;
      }
    }
  }
}
