/**
 * Encodes header lists with HPACK (RFC 7541). Fields are added to the dynamic table, except for
 * secrets and values that change on every call.
 *
 * A frozen list can't change, so we cache its encoded block until the table changes.
 */
import type { Bytes } from 'holdfast/internal';
import type { Header, HeaderList } from '../headers.ts';
import type { OutputBuffer } from '../output.ts';
import { DynamicTable, ENTRY_OVERHEAD, fieldSize } from './dynamic-table.ts';
import { encodeHuffman, huffmanLength } from './huffman.ts';
import { STATIC_FIELDS, STATIC_NAMES, STATIC_SIZE } from './static-table.ts';

/** Sent as "never indexed", which also forbids proxies to put them into a table (section 7.1.3). */
const SECRET = new Set(['authorization', 'token', 'cookie', 'set-cookie', 'proxy-authorization']);
/** The values of these fields rarely repeat, so a table entry would only evict a useful one. */
const VOLATILE = new Set([
  'content-length',
  'date',
  'etag',
  'grpc-message',
  'grpc-status-details-bin',
  'grpc-timeout',
  'location',
  'traceparent',
]);

interface CachedBlock {
  readonly list: HeaderList;
  readonly version: number;
  readonly bytes: Bytes;
}

const CACHE_SIZE = 8;
/** The largest table that we use, even if the peer allows more. */
const TABLE_BYTES_MAX = 4_096;

export class HpackEncoder {
  readonly #table: DynamicTable;
  /** `name\0value` → the number of the table entry. */
  readonly #fields = new Map<string, number>();
  readonly #names = new Map<string, number>();
  /**
   * Table sizes to announce with the next block: the smallest since the last block, then the
   * current one.
   */
  #announceLow = -1;
  #announce = -1;
  readonly #cache: (CachedBlock | undefined)[] = new Array(CACHE_SIZE).fill(undefined);
  #nextSlot = 0;

  constructor() {
    this.#table = new DynamicTable(TABLE_BYTES_MAX, (entry, number) => this.#forget(entry, number));
  }

  get tableSize(): number {
    return this.#table.size;
  }

  /** The peer's SETTINGS_HEADER_TABLE_SIZE. */
  limitTable(bytes: number): void {
    const capacity = Math.min(bytes, TABLE_BYTES_MAX);
    if (capacity === this.#table.capacity) return;
    this.#announceLow = this.#announce < 0 ? capacity : Math.min(this.#announceLow, capacity);
    this.#announce = capacity;
    this.#table.resize(capacity);
  }

  /** The list is in the cache, so it has been validated before. */
  knows(list: HeaderList): boolean {
    for (let i = 0; i < CACHE_SIZE; i++) if (this.#cache[i]?.list === list) return true;
    return false;
  }

  /** Appends the block of `list` to `out`. */
  encode(list: HeaderList, out: OutputBuffer): void {
    if (this.#announce >= 0) this.#announceSizes(out);
    const version = this.#table.version;
    for (let i = 0; i < CACHE_SIZE; i++) {
      const cached = this.#cache[i];
      if (cached && cached.list === list && cached.version === version) {
        out.append(cached.bytes);
        return;
      }
    }
    const start = out.length;
    for (let i = 0; i < list.length; i++) this.#field(list[i]!, out);
    if (this.#table.version === version && Object.isFrozen(list)) {
      this.#cache[this.#nextSlot] = { list, version, bytes: out.copy(start) };
      this.#nextSlot = (this.#nextSlot + 1) % CACHE_SIZE;
    }
  }

  #announceSizes(out: OutputBuffer): void {
    if (this.#announceLow < this.#announce) writeInteger(out, 0x20, 5, this.#announceLow);
    writeInteger(out, 0x20, 5, this.#announce);
    this.#announce = -1;
    this.#announceLow = -1;
  }

  #field(header: Header, out: OutputBuffer): void {
    const [name, value] = header;
    const key = `${name}\0${value}`;
    const known = STATIC_FIELDS.get(key) ?? this.#indexOf(this.#fields.get(key));
    if (known !== undefined) {
      writeInteger(out, 0x80, 7, known);
      return;
    }
    const nameIndex = STATIC_NAMES.get(name) ?? this.#indexOf(this.#names.get(name)) ?? 0;
    if (SECRET.has(name)) writeInteger(out, 0x10, 4, nameIndex);
    else if (this.#isWorthIndexing(name, value)) {
      writeInteger(out, 0x40, 6, nameIndex);
      this.#addEntry(header, key);
    } else writeInteger(out, 0x00, 4, nameIndex);
    if (nameIndex === 0) writeString(out, name);
    writeString(out, value);
  }

  #isWorthIndexing(name: string, value: string): boolean {
    if (VOLATILE.has(name)) return false;
    return fieldSize(name, value) <= Math.min(this.#table.capacity, 16 * ENTRY_OVERHEAD);
  }

  #addEntry(header: Header, key: string): void {
    const number = this.#table.added;
    if (!this.#table.add(header)) return;
    this.#fields.set(key, number);
    this.#names.set(header[0], number);
  }

  #forget(entry: Header, number: number): void {
    const key = `${entry[0]}\0${entry[1]}`;
    if (this.#fields.get(key) === number) this.#fields.delete(key);
    if (this.#names.get(entry[0]) === number) this.#names.delete(entry[0]);
  }

  #indexOf(number: number | undefined): number | undefined {
    return number === undefined ? undefined : STATIC_SIZE + this.#table.added - number;
  }
}

function writeInteger(out: OutputBuffer, pattern: number, prefix: number, value: number): void {
  const mask = (1 << prefix) - 1;
  if (value < mask) {
    out.byte(pattern | value);
    return;
  }
  out.byte(pattern | mask);
  let rest = value - mask;
  while (rest >= 0x80) {
    out.byte((rest & 0x7f) | 0x80);
    rest >>>= 7;
  }
  out.byte(rest);
}

function writeString(out: OutputBuffer, text: string): void {
  const packed = huffmanLength(text);
  if (packed < text.length) {
    writeInteger(out, 0x80, 7, packed);
    const offset = out.reserve(packed);
    encodeHuffman(text, out.bytes, offset);
    return;
  }
  writeInteger(out, 0x00, 7, text.length);
  const offset = out.reserve(text.length);
  for (let i = 0; i < text.length; i++) out.bytes[offset + i] = text.charCodeAt(i);
}
