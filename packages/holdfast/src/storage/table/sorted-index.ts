/**
 * A copy-on-write index of record addresses in key order, split into blocks of up to 256. A copy
 * shares all its blocks with the original, and each side clones a shared block before changing it,
 * so copying is cheap at any size.
 *
 * Each block stores the length of its keys' common prefix, plus the next four bytes of each key as
 * a number (the "abbreviated key"). This lets a binary search read one or two records instead of
 * nine, which matters because every read in a large table is a cache miss.
 */
import type { Bytes } from '../../base/bytes.ts';
import {
  ABBREVIATED_BYTES,
  abbreviatedKey,
  BLOCK_ENTRIES,
  type IndexBlock,
  type RecordHeap,
} from './record-heap.ts';

/** The common prefix length for a set of keys, and each key's next four bytes as a number. */
interface AbbreviatedKeys {
  readonly prefixLength: number;
  readonly abbreviated: Uint32Array;
}

interface Block extends IndexBlock {
  /** The index that may change this block in place. */
  readonly owner: object;
  count: number;
  /** The keys' common prefix length. The second half of `entries` holds their next four bytes. */
  prefixLength: number;
}

/** The offset in `entries` where the abbreviated keys start. */
const KEYS = BLOCK_ENTRIES;
/** Never matches a real prefix length, which forces the abbreviated keys to be recomputed. */
const UNKNOWN_LENGTH = -1;

export interface Cursor {
  readonly block: number;
  readonly at: number;
}

export class SortedIndex {
  readonly #records: RecordHeap;
  #blocks: Block[];
  /** Whether the `#blocks` array is shared with another index. */
  #isShared = false;
  #isCopy = false;
  #owner: object = {};
  /**
   * The abbreviated first key of every block. It's computed lazily, because that reads one record
   * per block. It usually survives changes, since a block's old first key still separates it from
   * the previous block.
   */
  #starts: AbbreviatedKeys | undefined;
  /** Caches the last search, because a key is often written right after it's read. */
  #block = 0;
  #at = 0;
  #key: Bytes | undefined;
  #found = false;
  /** If the last search missed, whether its key shares the block's common prefix. */
  #hasPrefix = false;
  /** Total size of the indexed records. */
  bytes: number;

  constructor(records: RecordHeap, blocks: Block[] = [], bytes = 0) {
    this.#records = records;
    this.#blocks = blocks;
    this.bytes = bytes;
  }

  copy(): SortedIndex {
    const copy = new SortedIndex(this.#records, this.#blocks, this.bytes);
    copy.#isShared = true;
    copy.#isCopy = true;
    copy.#starts = this.#starts;
    this.#isShared = true;
    this.#owner = {};
    return copy;
  }

  /** Moves to `key`, or to the next key if it doesn't exist. Returns whether it exists. */
  seek(key: Bytes): boolean {
    if (key === this.#key) return this.#found;
    const blocks = this.#blocks;
    this.#key = key;
    this.#found = false;
    this.#block = Math.max(0, blocks.length - 1);
    const last = blocks[this.#block];
    this.#at = last?.count ?? 0;
    // Check for an append first. That's common, because keys often arrive in order.
    if (!last || this.#isAfter(last, key)) return false;
    this.#block = this.#blockOf(key);
    return this.#seekIn(blocks[this.#block]!, key);
  }

  #isAfter({ entries, count, prefixLength }: Block, key: Bytes): boolean {
    const start = this.#records.comparePrefix(entries[count - 1]!, key, prefixLength);
    this.#hasPrefix = start === 0;
    return (start || this.#records.compare(entries[count - 1]!, key, prefixLength)) < 0;
  }

  /** Returns the index of the block that the key belongs in. */
  #blockOf(key: Bytes): number {
    const records = this.#records;
    const blocks = this.#blocks;
    if (blocks.length === 1) return 0;
    this.#starts ??= startsOf(blocks, records);
    const { prefixLength, abbreviated } = this.#starts;
    const start = records.comparePrefix(blocks[0]!.entries[0]!, key, prefixLength);
    if (start !== 0) return start < 0 ? blocks.length - 1 : 0;
    const wanted = abbreviatedKey(key, prefixLength, key.length);
    let low = 0;
    let high = blocks.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      const order =
        abbreviated[middle]! - wanted || records.compare(blocks[middle]!.entries[0]!, key);
      if (order <= 0) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  #seekIn({ entries, count, prefixLength }: Block, key: Bytes): boolean {
    const records = this.#records;
    const wanted = abbreviatedKey(key, prefixLength, key.length);
    const compared = prefixLength + ABBREVIATED_BYTES;
    let low = 0;
    let high = count;
    while (low < high) {
      const middle = (low + high) >> 1;
      const order =
        entries[KEYS + middle]! - wanted || records.compare(entries[middle]!, key, compared);
      if (order === 0 && records.comparePrefix(entries[middle]!, key, prefixLength) === 0) {
        this.#at = middle;
        this.#found = true;
        return true;
      }
      if (order < 0) low = middle + 1;
      else high = middle;
    }
    // The search assumed that the key has the block's common prefix. We verify that last, because
    // it saves a record read when the search succeeds.
    const start = records.comparePrefix(entries[0]!, key, prefixLength);
    this.#hasPrefix = start === 0;
    this.#at = start === 0 ? low : start < 0 ? count : 0;
    return false;
  }

  /** The address of the record that the last search landed on. */
  get address(): number {
    return this.#blocks[this.#block]!.entries[this.#at]!;
  }

  /** Replaces the record found by the last search with another that has the same key. */
  replace(address: number): void {
    this.bytes += this.#records.bytesAt(address) - this.#records.bytesAt(this.address);
    this.#ownBlock(this.#block).entries[this.#at] = address;
  }

  /** Inserts a record at the position from the last search, which must have been for its key. */
  insert(address: number): void {
    this.#key = undefined;
    this.bytes += this.#records.bytesAt(address);
    const blocks = this.#ownBlocks();
    if (blocks.length === 0) this.#push(this.#newBlock());
    let block = this.#ownBlock(this.#block);
    if (block.count === BLOCK_ENTRIES) block = this.#split(block, address);
    this.#place(block, this.#at, address);
  }

  /** Appends records totaling `bytes`. Their keys must be sorted and follow all existing keys. */
  append(addresses: readonly number[], bytes: number): void {
    this.#key = undefined;
    this.bytes += bytes;
    const blocks = this.#ownBlocks();
    for (let from = 0; from < addresses.length;) {
      if ((blocks.at(-1)?.count ?? BLOCK_ENTRIES) === BLOCK_ENTRIES) this.#push(this.#newBlock());
      const block = this.#ownBlock(blocks.length - 1);
      const added = addresses.slice(from, from + BLOCK_ENTRIES - block.count);
      block.entries.set(added, block.count);
      block.count += added.length;
      block.prefixLength = UNKNOWN_LENGTH;
      this.#updatePrefixLength(block);
      from += added.length;
    }
  }

  #push(block: Block): void {
    this.#blocks.push(block);
    this.#starts = undefined;
  }

  #place(block: Block, at: number, address: number): void {
    const { entries, count } = block;
    if (at < count) {
      entries.copyWithin(at + 1, at, count);
      entries.copyWithin(KEYS + at + 1, KEYS + at, KEYS + count);
    }
    entries[at] = address;
    block.count++;
    // Only a new first or last key can change the block's common prefix.
    if (at === 0 || (at === count && !this.#hasPrefix)) this.#updatePrefixLength(block);
    // The new first key of the whole index may lack the common prefix of `#starts`.
    const isFirst = at === 0 && block === this.#blocks[0];
    if (isFirst && block.prefixLength < (this.#starts?.prefixLength ?? 0)) this.#starts = undefined;
    entries[KEYS + at] = this.#records.abbreviatedKeyAt(address, block.prefixLength);
  }

  /** The keys are sorted, so the first and last determine the common prefix for all of them. */
  #updatePrefixLength(block: Block): void {
    const { entries, count, prefixLength } = block;
    const now = this.#records.prefixLength(entries[0]!, entries[count - 1]!);
    if (now === prefixLength) return;
    block.prefixLength = now;
    for (let i = 0; i < count; i++)
      entries[KEYS + i] = this.#records.abbreviatedKeyAt(entries[i]!, now);
  }

  /** Removes the record found by the last search. */
  remove(): void {
    this.#key = undefined;
    this.bytes -= this.#records.bytesAt(this.address);
    const [block, at] = [this.#ownBlock(this.#block), this.#at];
    block.entries.copyWithin(at, at + 1, block.count);
    block.entries.copyWithin(KEYS + at, KEYS + at + 1, KEYS + block.count);
    if (--block.count === 0) this.#removeBlock(this.#block);
  }

  /** Returns the positions of the first record in a range and the first record after it. */
  interval(start: Bytes, end: Bytes | undefined): { readonly from: Cursor; readonly to: Cursor } {
    const from = this.position(start);
    // Many ranges are empty, and checking one key is cheaper than a search.
    return { from, to: this.#isAtEnd(from, end) ? from : this.position(end) };
  }

  /** Returns whether there are no records between this position and `end`. */
  #isAtEnd({ block, at }: Cursor, end: Bytes | undefined): boolean {
    const blocks = this.#blocks;
    const { entries, count } = blocks[block] ?? EMPTY_BLOCK;
    const next = at < count ? entries[at] : blocks[block + 1]?.entries[0];
    return next === undefined || (end !== undefined && this.#records.compare(next, end) >= 0);
  }

  /** Returns where the key is or would be inserted, or the end if `key` is undefined. */
  position(key: Bytes | undefined): Cursor {
    if (key) {
      this.seek(key);
      return { block: this.#block, at: this.#at };
    }
    const block = Math.max(0, this.#blocks.length - 1);
    return { block, at: this.#blocks[block]?.count ?? 0 };
  }

  /** Yields every record's address, one block at a time. */
  *addresses(): Generator<Uint32Array> {
    for (const { entries, count } of this.#blocks) yield entries.subarray(0, count);
  }

  get count(): number {
    return this.#blocks.reduce((sum, { count }) => sum + count, 0);
  }

  /** Visits the records between two positions. Stops and returns false if `visit` returns false. */
  visit(from: Cursor, to: Cursor, visit: (address: number) => boolean): boolean {
    for (let { block, at } = from; block <= to.block; block++, at = 0) {
      const { entries, count } = this.#blocks[block] ?? EMPTY_BLOCK;
      const end = block === to.block ? to.at : count;
      for (; at < end; at++) if (!visit(entries[at]!)) return false;
    }
    return true;
  }

  /** Splits a full block, and moves to the half that the new record belongs in. */
  #split(block: Block, address: number): Block {
    const next = this.#newBlock();
    // Forget the last search's prefix match, because each half may have a longer common prefix.
    this.#hasPrefix = false;
    // If keys are arriving in order, leave the old block full. Otherwise, split it evenly.
    const isAtEnd = this.#at === BLOCK_ENTRIES && this.#block === this.#blocks.length - 1;
    const kept = isAtEnd ? BLOCK_ENTRIES : BLOCK_ENTRIES / 2;
    next.entries.set(block.entries.subarray(kept, BLOCK_ENTRIES));
    next.count = BLOCK_ENTRIES - kept;
    block.count = kept;
    if (next.count > 0) for (const half of [block, next]) this.#updatePrefixLength(half);
    this.#insertBlock(this.#block + 1, next, isAtEnd ? address : next.entries[0]!);
    if (this.#at <= kept && !isAtEnd) return block;
    this.#block++;
    this.#at -= kept;
    return next;
  }

  /** `first` is the address of the block's first record. */
  #insertBlock(index: number, block: Block, first: number): void {
    this.#blocks.splice(index, 0, block);
    if (!this.#starts) return;
    const { prefixLength, abbreviated: former } = this.#starts;
    this.#starts = undefined;
    // Leave `#starts` to be recomputed if the new block's first key lacks the common prefix.
    if (this.#records.prefixLength(this.#blocks[0]!.entries[0]!, first) < prefixLength) return;
    const abbreviated = new Uint32Array(former.length + 1);
    abbreviated.set(former.subarray(0, index));
    abbreviated[index] = this.#records.abbreviatedKeyAt(first, prefixLength);
    abbreviated.set(former.subarray(index), index + 1);
    this.#starts = { prefixLength, abbreviated };
  }

  #removeBlock(index: number): void {
    this.#ownBlocks().splice(index, 1);
    if (this.#blocks.length < 2) this.#starts = undefined;
    if (!this.#starts) return;
    const { prefixLength, abbreviated: former } = this.#starts;
    // Copy the array, because snapshots share it.
    const abbreviated = former.slice().copyWithin(index, index + 1);
    this.#starts = { prefixLength, abbreviated: abbreviated.subarray(0, this.#blocks.length) };
  }

  #ownBlocks(): Block[] {
    if (this.#isShared) this.#blocks = [...this.#blocks];
    this.#isShared = false;
    return this.#blocks;
  }

  #ownBlock(index: number): Block {
    const blocks = this.#ownBlocks();
    const block = blocks[index]!;
    if (block.owner === this.#owner) return block;
    const { entries, createdAfter } = this.#records.newIndexBlock();
    entries.set(block.entries);
    // A copy can't recycle the block, because the original index still uses it.
    if (!this.#isCopy) this.#records.removeIndexBlock(block);
    const { count, prefixLength } = block;
    const own = { entries, createdAfter, owner: this.#owner, count, prefixLength };
    blocks[index] = own;
    return own;
  }

  #newBlock(): Block {
    const { entries, createdAfter } = this.#records.newIndexBlock();
    return { entries, createdAfter, owner: this.#owner, count: 0, prefixLength: UNKNOWN_LENGTH };
  }
}

function startsOf(blocks: readonly Block[], records: RecordHeap): AbbreviatedKeys {
  const first = (block: Block): number => block.entries[0]!;
  const prefixLength = records.prefixLength(first(blocks[0]!), first(blocks.at(-1)!));
  const abbreviated = new Uint32Array(blocks.length);
  for (const [i, block] of blocks.entries())
    abbreviated[i] = records.abbreviatedKeyAt(first(block), prefixLength);
  return { prefixLength, abbreviated };
}

const NO_ENTRIES = new Uint32Array(0);
const EMPTY_BLOCK = { entries: NO_ENTRIES, count: 0 };
