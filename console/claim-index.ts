/** The claims below a prefix: built from one read, then updated by the events of a watch. */
import { type Bytes, compareBytes, text } from '../src/base/bytes.ts';
import { Claims, type Line } from '../src/engine/etcd/find-lines.ts';
import type { Header, KeyValue, RangeResult } from '../src/kv/model/transaction.ts';
import type { Event } from '../src/kv/model/watch/watch.ts';
import type { Changes } from './changes.ts';

export interface ClaimSnapshot {
  readonly lines: readonly Line[];
  readonly header: Header;
  readonly keys: number;
  /** Keys from this one on were not searched for claims. Undefined: all were. */
  readonly scannedTo: string | undefined;
}

export class ClaimIndex {
  readonly #claims = new Claims();
  /** The last key that was read, if there were more. */
  readonly #last: Bytes | undefined;
  #header: Header;
  #keys: number;

  constructor({ header, count, more, kvs }: RangeResult) {
    this.#header = header;
    this.#keys = count;
    this.#last = more ? kvs.at(-1)?.key : undefined;
  }

  /**
   * Whether the key is a claim whose line was read from its beginning. In a line that was read in part
   * the wrong claim would look like the holder.
   */
  isClaim(kv: KeyValue): boolean {
    if (!Claims.isRelevant(kv)) return false;
    return this.#last === undefined || compareBytes(kv.key, this.#last) < 0;
  }

  put(kv: KeyValue): void {
    this.#claims.put(kv);
  }

  apply({ header, events }: Changes): void {
    if (header.revision > this.#header.revision) this.#header = header;
    for (const event of events) this.#applyEvent(event);
  }

  snapshot(): ClaimSnapshot {
    const scannedTo = this.#last && text(this.#last);
    const lines = this.#claims.lines().filter(({ prefix }) => !scannedTo?.startsWith(prefix));
    return { lines, header: this.#header, keys: this.#keys, scannedTo };
  }

  #applyEvent({ type, kv }: Event): void {
    if (type === 'delete') this.#keys--;
    else if (kv.version === 1) this.#keys++;
    // A key that was rewritten without its lease still exists, but is no claim any more.
    if (type === 'put' && this.isClaim(kv)) this.put(kv);
    else this.#claims.remove(text(kv.key));
  }
}
