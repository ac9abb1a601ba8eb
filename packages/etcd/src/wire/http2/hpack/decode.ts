/**
 * Decodes HPACK header blocks (RFC 7541). Both sides have to keep their dynamic tables in sync, so
 * a block that can't be decoded closes the connection. For the same reason, an oversized list is
 * still decoded, although it isn't stored.
 *
 * Clients send the same few header blocks over and over, so we cache blocks that don't modify the
 * table until the table changes. The table and the cache both have to stay small, because they
 * don't count toward the memory budget and an unauthenticated client can open thousands of
 * connections.
 */
import { type Bytes, binaryString } from 'holdfast/internal';
import {
  fieldProblem,
  type Header,
  type HeaderCheck,
  type HeaderList,
  malformed,
} from '../headers.ts';
import { DynamicTable, fieldSize } from './dynamic-table.ts';
import { decodeHuffman } from './huffman.ts';
import { STATIC_SIZE, STATIC_TABLE } from './static-table.ts';

export interface DecoderLimits {
  /** The size of a list as defined in RFC 9113, section 6.5.2. */
  readonly headerListBytes: number;
  readonly headers: number;
  /** Decoding stops when a list is larger than this. The table is then out of step, so the connection must be closed. */
  readonly headerBombBytes?: number;
}

/** Estimated memory of a field in addition to its size by RFC 9113. */
const FIELD_BYTES = 80;

/** A decoded header block, and the results of its checks, which are filled in on first use. */
export class HeaderBlock {
  readonly list: HeaderList;
  /** The size by RFC 9113, section 6.5.2. It is the full size even if the list is `tooLarge`, up to a header bomb. */
  readonly size: number;
  /** The list exceeds a limit. It is empty then. */
  readonly tooLarge: boolean;
  /** Why a single field is invalid, if one is. */
  readonly problem: string | undefined;
  asRequest: HeaderCheck | undefined = undefined;
  asResponse: HeaderCheck | undefined = undefined;
  asTrailers: HeaderCheck | undefined = undefined;

  constructor(list: HeaderList, size: number, tooLarge: boolean, problem: string | undefined) {
    this.list = list;
    this.size = size;
    this.tooLarge = tooLarge;
    this.problem = problem;
  }

  /** The estimated memory of the list. */
  get memoryBytes(): number {
    return this.size + this.list.length * FIELD_BYTES;
  }

  /** Returns the problem of an invalid field if there is one, and otherwise the result of `check`. */
  validate(check: (list: HeaderList) => HeaderCheck): HeaderCheck {
    if (this.problem === undefined) return check(this.list);
    return malformed(this.problem);
  }
}

interface CachedBlock {
  readonly bytes: Bytes;
  readonly block: HeaderBlock;
}

const CACHE_SIZE = 8;
const CACHED_BYTES_MAX = 512;
/** Limits the memory of all cached lists, because one byte of a block can decode to a long field. */
const CACHE_MEMORY_BYTES_MAX = 12_288;
/** The largest accepted integer, far above every limit on lengths. */
const INTEGER_MAX = 2 ** 28;

export class HpackDecoder {
  readonly #limits: DecoderLimits;
  readonly #table: DynamicTable;
  /** The table size that our settings allow. */
  readonly #allowed: number;
  /** The oldest first. */
  #cache: CachedBlock[] = [];
  /**
   * Invalid fields in the table, with their problem. They are legal in the table, but not in a
   * message.
   */
  readonly #malformed = new Map<Header, string>();
  readonly #scratch = new Uint8Array(256);

  #bytes: Bytes = this.#scratch;
  #at = 0;
  #end = 0;
  #fault = '';

  constructor(limits: DecoderLimits, tableBytes = 4_096) {
    this.#limits = limits;
    this.#allowed = tableBytes;
    this.#table = new DynamicTable(tableBytes, (entry) => this.#malformed.delete(entry));
  }

  /** Why the last block could not be decoded; empty if it could. */
  get fault(): string {
    return this.#fault;
  }

  get tableSize(): number {
    return this.#table.size;
  }

  /** Returns undefined if the block is malformed. The connection must then be closed. */
  decode(bytes: Bytes, start: number, end: number): HeaderBlock | undefined {
    const cached = this.#findCached(bytes, start, end);
    if (cached) return cached;
    const version = this.#table.version;
    this.#bytes = bytes;
    this.#at = start;
    this.#end = end;
    this.#fault = '';
    const block = this.#block();
    this.#bytes = this.#scratch;
    if (this.#fault !== '') return undefined;
    if (this.#table.version !== version) this.#cache = [];
    else if (end - start <= CACHED_BYTES_MAX) this.#addToCache(bytes.slice(start, end), block);
    return block;
  }

  #findCached(bytes: Bytes, start: number, end: number): HeaderBlock | undefined {
    const length = end - start;
    next: for (const cached of this.#cache) {
      if (cached.bytes.length !== length) continue;
      const known = cached.bytes;
      for (let k = 0; k < length; k++) if (known[k] !== bytes[start + k]) continue next;
      return cached.block;
    }
    return undefined;
  }

  #addToCache(bytes: Bytes, block: HeaderBlock): void {
    const cache = this.#cache;
    cache.push({ bytes, block });
    let memoryBytes = 0;
    for (const cached of cache) memoryBytes += cached.block.memoryBytes;
    while (cache.length > CACHE_SIZE || memoryBytes > CACHE_MEMORY_BYTES_MAX) {
      memoryBytes -= cache.shift()!.block.memoryBytes;
    }
  }

  #block(): HeaderBlock {
    const list: Header[] = [];
    let size = 0;
    let problem: string | undefined;
    let tooLarge = false;
    // Two bytes can repeat a name of 4 KB from the table, and each repetition is validated.
    const { headerBombBytes = Number.POSITIVE_INFINITY } = this.#limits;
    this.#sizeUpdates();
    while (this.#at < this.#end && this.#fault === '' && size <= headerBombBytes) {
      const field = this.#field();
      if (!field) break;
      size += fieldSize(field[0], field[1]);
      if (size > this.#limits.headerListBytes || list.length >= this.#limits.headers) {
        tooLarge = true;
      }
      if (tooLarge) continue;
      list.push(field);
      if (this.#problem !== undefined) problem ??= this.#problem;
    }
    return new HeaderBlock(Object.freeze(tooLarge ? [] : list), size, tooLarge, problem);
  }

  /** Why the last decoded field is invalid, if it is. */
  #problem: string | undefined = undefined;

  /** Table size updates (section 4.2) may only come at the start of a block. */
  #sizeUpdates(): void {
    while (this.#at < this.#end && (this.#bytes[this.#at]! & 0xe0) === 0x20) {
      const capacity = this.#integer(5);
      if (this.#fault !== '') return;
      if (capacity > this.#allowed) {
        this.#fault = 'the header table is larger than allowed';
        return;
      }
      this.#table.resize(capacity);
    }
  }

  #field(): Header | undefined {
    const first = this.#bytes[this.#at]!;
    if (first & 0x80) return this.#indexed(this.#integer(7));
    if (first & 0x40) {
      const field = this.#literal(6);
      if (field) {
        if (this.#problem !== undefined) this.#malformed.set(field, this.#problem);
        if (!this.#table.add(field)) this.#malformed.delete(field);
      }
      return field;
    }
    if (first & 0x20) {
      this.#fault = 'a table size update within a header block';
      return undefined;
    }
    return this.#literal(4);
  }

  #indexed(index: number): Header | undefined {
    if (this.#fault !== '') return undefined;
    this.#problem = undefined;
    if (index > 0 && index <= STATIC_SIZE) return STATIC_TABLE[index];
    const entry = this.#table.at(index - STATIC_SIZE);
    if (!entry) this.#fault = 'an index beyond the header table';
    else if (this.#malformed.size > 0) this.#problem = this.#malformed.get(entry);
    return entry;
  }

  #literal(prefix: number): Header | undefined {
    const index = this.#integer(prefix);
    if (this.#fault !== '') return undefined;
    const name = index === 0 ? this.#string() : this.#indexed(index)?.[0];
    if (name === undefined || this.#fault !== '') return undefined;
    const value = this.#string();
    if (this.#fault !== '') return undefined;
    this.#problem = fieldProblem(name, value);
    return [name, value];
  }

  /** Decodes an integer (section 5.1). */
  #integer(prefix: number): number {
    const mask = (1 << prefix) - 1;
    let value = this.#bytes[this.#at++]! & mask;
    if (value < mask) return value;
    for (let shift = 0; shift <= 28; shift += 7) {
      if (this.#at >= this.#end) break;
      const byte = this.#bytes[this.#at++]!;
      value += (byte & 0x7f) * 2 ** shift;
      if ((byte & 0x80) !== 0) continue;
      if (value > INTEGER_MAX) break;
      return value;
    }
    this.#fault = 'a truncated or too large integer';
    return 0;
  }

  /** Decodes a string (section 5.2). */
  #string(): string {
    if (this.#at >= this.#end) {
      this.#fault = 'a truncated string';
      return '';
    }
    const huffman = (this.#bytes[this.#at]! & 0x80) !== 0;
    const length = this.#integer(7);
    const start = this.#at;
    if (this.#fault !== '') return '';
    if (length > this.#end - start) {
      this.#fault = 'a truncated string';
      return '';
    }
    this.#at = start + length;
    return huffman ? this.#huffman(start, length) : characters(this.#bytes, start, start + length);
  }

  #huffman(start: number, length: number): string {
    const room = Math.ceil((length * 8) / 5);
    // A long string gets a temporary buffer, so that the connection does not retain the memory.
    const scratch = room <= this.#scratch.length ? this.#scratch : new Uint8Array(room);
    const decoded = decodeHuffman(this.#bytes, start, start + length, scratch);
    if (decoded >= 0) return characters(scratch, 0, decoded);
    this.#fault = 'an invalid Huffman code';
    return '';
  }
}

/**
 * Uses a loop only for short strings, where it is faster. Beyond 12 characters, V8 would store the concatenation as a
 * rope that takes 32 bytes per character.
 */
function characters(bytes: Bytes, start: number, end: number): string {
  if (end - start > 12) return binaryString(bytes.subarray(start, end));
  let out = '';
  for (let i = start; i < end; i++) out += String.fromCharCode(bytes[i]!);
  return out;
}
