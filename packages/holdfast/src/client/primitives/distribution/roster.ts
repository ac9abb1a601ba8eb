/**
 * What one replica knows of the members of a distribution. Each member's record has the highest token that the member has seen,
 * and its list. A newcomer publishes its list only when all members with a list have seen it, which proves them alive.
 * Otherwise each restart of a crashing replica would take one more share from the others, and keep it for a TTL.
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

  /** Returns whether this replica's own record has to change. The key of a record ends with its member's token. */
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
