/**
 * Limits how many claims of a session join one line at a time. The authority sorts the line for each of them, so
 * thousands at once would delay the renewals until the session is lost.
 */
import type { Interruption } from '../call/interruption.ts';
import type { Session } from '../session/session.ts';

export const JOINS_MAX = 32;
/** The number of lines whose limits a session remembers. */
const LINES_MAX = 1_000;
const LIMITS = new WeakMap<Session, Map<string, JoinLimit>>();

export function joinLimitOf(session: Session, lockPrefix: string): JoinLimit {
  const limits = LIMITS.get(session) ?? new Map<string, JoinLimit>();
  const limit = limits.get(lockPrefix) ?? new JoinLimit();
  if (limits.size >= LINES_MAX) limits.clear();
  LIMITS.set(session, limits.set(lockPrefix, limit));
  return limit;
}

export class JoinLimit {
  #running = 0;
  readonly #waiting: (() => void)[] = [];

  /** Returns a promise if the caller must wait for its turn. Call `leave` after each turn. */
  enter(interruption: Interruption | undefined): Promise<void> | undefined {
    if (this.#running >= JOINS_MAX) return this.#wait(interruption);
    this.#running++;
    return undefined;
  }

  leave(): void {
    const next = this.#waiting.shift();
    if (next) next();
    else this.#running--;
  }

  async #wait(interruption: Interruption | undefined): Promise<void> {
    const turn = new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      await (interruption ? interruption.race(turn) : turn);
    } catch (error) {
      void turn.then(() => this.leave());
      throw error;
    }
  }
}
