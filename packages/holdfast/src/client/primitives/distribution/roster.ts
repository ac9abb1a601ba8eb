/**
 * One replica's view of a distribution's members. Each member's record holds its list of names and
 * the highest token it has seen.
 *
 * A new member only publishes its list once every member that has a list has seen its token, which
 * proves that they're alive. Otherwise, a replica in a crash loop would take more names from the
 * others on every restart, and keep them for a full TTL.
 */
import type { RecordUpdate } from '../../../backend/contract.ts';
import type { Token } from '../../../model/token.ts';
import type { NameId } from './assignment.ts';

export class Roster {
  readonly #own: Token;
  readonly #members = new Map<Token, { readonly seen: Token; readonly list: readonly NameId[] }>();
  #seen: Token;
  #isAccepted = false;

  constructor(own: Token) {
    this.#own = own;
    this.#seen = own;
  }

  get lists(): Map<Token, readonly NameId[]> {
    return new Map([...this.#members].map(([token, { list }]) => [token, list]));
  }

  /**
   * Applies an update, and returns whether this replica needs to republish its own record. Each
   * record's key ends with its member's token.
   */
  apply({ isWhole, deleted, records }: RecordUpdate): boolean {
    const toToken = (key: string): Token => Number(key.slice(key.lastIndexOf('/') + 1));
    if (isWhole) this.#members.clear();
    for (const key of deleted) this.#members.delete(toToken(key));
    for (const { key, value } of records) {
      const [seen, ...list] = value.split(' ');
      this.#members.set(toToken(key), { seen: Number(seen), list });
    }
    const [seenBefore, wasAccepted] = [this.#seen, this.#isAccepted];
    this.#seen = Math.max(this.#seen, ...this.#members.keys());
    this.#isAccepted ||= [...this.#members.values()].every(
      ({ seen, list }) => seen >= this.#own || list.length === 0,
    );
    return this.#seen !== seenBefore || this.#isAccepted !== wasAccepted;
  }

  toRecord(list: Iterable<NameId>): string {
    return [this.#seen, ...(this.#isAccepted ? list : [])].join(' ');
  }
}
