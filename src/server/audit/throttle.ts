/**
 * Limits the audit entries that unprivileged clients can cause, so that they cannot fill the store.
 *
 * Acts of one kind get one entry a minute, which carries the number of acts since the previous entry. All kinds share a
 * budget: a burst of `BURST` entries, then one a minute. Acts beyond the budget are counted in one common entry. So the
 * counts are exact, and only details are lost.
 *
 * Without I/O or timers: the caller writes the entries that are due, and calls `due` at `wakeMs`.
 */
import type { AuditActInit } from './log.ts';

const PAUSE_MS = 60_000;
/** Capacity of the budget; it regains one entry in each pause. */
const BURST = 64;
/** Kinds that are counted separately; all others share one entry. */
const KINDS_MAX = 1_000;

/** The act of the common entry. */
export const OVERFLOW_ACT = 'audit.others';

interface Kind {
  readonly init: AuditActInit;
  /** Acts since the last entry. */
  count: number;
  untilMs: number;
}

export class AuditThrottle {
  readonly #kinds = new Map<string, Kind>();
  #budget = BURST;
  #refilledMs: number;
  #others = 0;
  readonly #user: string;

  /** `user`: the only user whose acts are counted, if there is one. The common entry names it. */
  constructor(nowMs: number, user = '') {
    this.#refilledMs = nowMs;
    this.#user = user;
  }

  /** Counts an act of `kind` and returns the entries to write now. */
  add(kind: string, init: AuditActInit, nowMs: number): AuditActInit[] {
    const due = this.due(nowMs);
    const known = this.#kinds.get(kind);
    if (known) known.count++;
    else if (this.#kinds.size < KINDS_MAX && this.#spend()) {
      this.#kinds.set(kind, { init, count: 0, untilMs: nowMs + PAUSE_MS });
      due.push(init);
    } else this.#others++;
    return due;
  }

  /** The entries of kinds whose pause has ended, as far as the budget allows. */
  due(nowMs: number): AuditActInit[] {
    this.#refill(nowMs);
    const due: AuditActInit[] = [];
    for (const [name, kind] of this.#kinds) {
      if (kind.untilMs > nowMs) continue;
      if (kind.count === 0) this.#kinds.delete(name);
      else if (this.#spend()) {
        due.push({ ...kind.init, times: kind.count });
        kind.count = 0;
        kind.untilMs = nowMs + PAUSE_MS;
      }
    }
    if (this.#others > 0 && this.#spend()) due.push(this.#takeOthers());
    return due;
  }

  /** All acts that are not written yet, regardless of the budget. For shutdown. */
  rest(): AuditActInit[] {
    const counted = [...this.#kinds.values()].filter(({ count }) => count > 0);
    const due = counted.map(({ init, count }): AuditActInit => ({ ...init, times: count }));
    this.#kinds.clear();
    return this.#others > 0 ? [...due, this.#takeOthers()] : due;
  }

  /** When to call `due` again; undefined if nothing is waiting. */
  get wakeMs(): number | undefined {
    const waiting = [...this.#kinds.values()].filter(({ count }) => count > 0);
    const untils = waiting.map(({ untilMs }) => untilMs);
    if (this.#others > 0) untils.push(this.#refilledMs + PAUSE_MS);
    if (untils.length === 0) return undefined;
    return Math.max(Math.min(...untils), this.#budget > 0 ? 0 : this.#refilledMs + PAUSE_MS);
  }

  #takeOthers(): AuditActInit {
    const times = this.#others;
    this.#others = 0;
    const subject = 'refusals or releases of many kinds';
    return { act: OVERFLOW_ACT, user: this.#user, subject, outcome: 'refused', times };
  }

  #refill(nowMs: number): void {
    const back = Math.floor((nowMs - this.#refilledMs) / PAUSE_MS);
    if (back <= 0) return;
    this.#budget = Math.min(BURST, this.#budget + back);
    this.#refilledMs += back * PAUSE_MS;
  }

  #spend(): boolean {
    if (this.#budget === 0) return false;
    this.#budget--;
    return true;
  }
}
