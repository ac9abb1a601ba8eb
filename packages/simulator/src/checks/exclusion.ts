/**
 * Checks two separate things: whether several members thought they held the lock at once, and
 * whether the resource accepted a stale write. Once a paused holder can be replaced, no algorithm
 * can prevent the overlap. Only the resource can reject that holder's writes.
 */
import type { GroupEvent } from '../world/events.ts';

/**
 * A period when two members both believed that they held the lock. They're listed in the order that
 * they acquired it.
 */
export interface Overlap {
  readonly members: readonly [number, number];
  readonly fromMs: number;
  readonly toMs: number;
}

/** A stale write: the resource accepted it after accepting a write from a later holder. */
export interface StaleEffect {
  readonly atMs: number;
  readonly member: number;
  readonly entry: number;
  readonly afterEntry: number;
}

/**
 * An acquisition that reused an earlier fencing token, such as a second leader in the same term.
 */
export interface RepeatedToken {
  readonly atMs: number;
  readonly member: number;
  readonly token: number;
}

interface Holder {
  readonly member: number;
  readonly entry: number;
  readonly sinceMs: number;
}

export class ExclusionCheck {
  readonly overlaps: Overlap[] = [];
  readonly staleEffects: StaleEffect[] = [];
  readonly repeatedTokens: RepeatedToken[] = [];
  refusedEffects = 0;
  acceptedEffects = 0;
  #holders: readonly Holder[] = [];
  #latestEntry = 0;
  readonly #tokens = new Set<number>();

  observe(event: GroupEvent): void {
    switch (event.type) {
      case 'enter':
        this.#checkToken(event);
        this.#holders = [...this.#holders, { ...event, sinceMs: event.atMs }];
        break;
      case 'exit':
        this.#end(event.entry, event.atMs);
        break;
      case 'effect':
        this.#checkEffect(event);
    }
  }

  /** The members that believe that they hold the lock. */
  get holders(): number[] {
    return this.#holders.map(({ member }) => member);
  }

  /**
   * Treats every current holder as having exited, so that overlaps at the end of the run are
   * counted.
   */
  finish(atMs: number): void {
    for (const { entry } of this.#holders) this.#end(entry, atMs);
  }

  #checkToken({ atMs, member, token }: GroupEvent & { readonly type: 'enter' }): void {
    if (token === undefined) return;
    if (this.#tokens.has(token)) this.repeatedTokens.push({ atMs, member, token });
    this.#tokens.add(token);
  }

  #end(entry: number, atMs: number): void {
    const ended = this.#holders.find((holder) => holder.entry === entry);
    if (!ended) return;
    this.#holders = this.#holders.filter((holder) => holder !== ended);
    for (const other of this.#holders) {
      const fromMs = Math.max(ended.sinceMs, other.sinceMs);
      const [first, second] = ended.entry < other.entry ? [ended, other] : [other, ended];
      const members = [first.member, second.member] as const;
      if (atMs > fromMs) this.overlaps.push({ members, fromMs, toMs: atMs });
    }
  }

  #checkEffect(effect: GroupEvent & { readonly type: 'effect' }): void {
    const { atMs, member, entry, isAccepted } = effect;
    if (!isAccepted) {
      this.refusedEffects++;
      return;
    }
    this.acceptedEffects++;
    const afterEntry = this.#latestEntry;
    if (entry < afterEntry) this.staleEffects.push({ atMs, member, entry, afterEntry });
    else this.#latestEntry = entry;
  }
}
