/**
 * Limits how many claims of a session join one line at a time. The authority sorts the line for each of them, so
 * thousands at once would delay the renewals until the session is lost.
 */

export const JOINS_MAX = 32;

interface Joins {
  running: number;
  readonly waiting: (() => void)[];
}

export class JoinLimit {
  readonly #lines = new Map<string, Joins>();

  /** Returns a promise if the caller must wait for its turn. Call `leave` after each turn. */
  enter(line: string): Promise<void> | undefined {
    const joins = this.#lines.get(line);
    if (!joins) this.#lines.set(line, { running: 1, waiting: [] });
    else if (joins.running < JOINS_MAX) joins.running++;
    else return new Promise((resolve) => joins.waiting.push(resolve));
    return undefined;
  }

  leave(line: string): void {
    const joins = this.#lines.get(line)!;
    const next = joins.waiting.shift();
    if (next) next();
    else if (--joins.running === 0) this.#lines.delete(line);
  }
}
