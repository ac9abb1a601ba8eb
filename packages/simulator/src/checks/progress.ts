/** Measures how long members wait, and finds the ones that never get the lock. */
import type { GroupEvent } from '../world/events.ts';

/** The count, sum, and maximum of a series of durations. */
export interface Durations {
  count: number;
  sumMs: number;
  greatestMs: number;
}

function add(durations: Durations, ms: number): void {
  durations.count++;
  durations.sumMs += ms;
  durations.greatestMs = Math.max(durations.greatestMs, ms);
}

export class ProgressCheck {
  /** The time from requesting the lock to acquiring it. */
  readonly acquire: Durations = { count: 0, sumMs: 0, greatestMs: 0 };
  /**
   * The time from one holder's exit until a waiting member acquires the lock. Textbooks call this
   * the synchronization delay.
   */
  readonly handover: Durations = { count: 0, sumMs: 0, greatestMs: 0 };
  lastEntryMs: number | undefined;
  lastExitMs: number | undefined;
  readonly #waitingSinceMs = new Map<number, number>();

  observe(event: GroupEvent): void {
    switch (event.type) {
      case 'request':
        this.#waitingSinceMs.set(event.member, event.atMs);
        break;
      case 'enter':
        this.#enter(event.member, event.atMs);
        break;
      case 'exit':
        this.lastExitMs = event.atMs;
        break;
      case 'fault':
        if (event.fault.type === 'crash') this.#waitingSinceMs.delete(event.fault.member);
    }
  }

  /** Maps each waiting member to the time that it started waiting. */
  get waiting(): ReadonlyMap<number, number> {
    return this.#waitingSinceMs;
  }

  #enter(member: number, atMs: number): void {
    const sinceMs = this.#waitingSinceMs.get(member);
    this.#waitingSinceMs.delete(member);
    this.lastEntryMs = atMs;
    if (sinceMs === undefined) return;
    add(this.acquire, atMs - sinceMs);
    const exitMs = this.lastExitMs;
    if (exitMs !== undefined && sinceMs <= exitMs) add(this.handover, atMs - exitMs);
  }
}
