/**
 * The backup format, which serializes an entire store as a byte stream.
 *
 *   head    magic, format, checksum
 *   record  key length, value length, key, value, checksum (repeated)
 *   tail    marker, record count, checksum
 *
 * Checksums are chained, so they detect corrupt, missing, duplicated, and reordered records. A
 * stream without a tail is rejected as truncated.
 */
import {
  type Bytes,
  concatBytes,
  EMPTY,
  getUint32,
  getUint48,
  putUint32,
  putUint48,
  utf8,
} from '../base/bytes.ts';
import { crc32c } from '../base/checksum.ts';
import { HoldfastError } from '../model/errors.ts';
import type { TableReader } from './table.ts';

const MAGIC = utf8('HOLDFAST BACKUP\n');
const FORMAT = 1;
const HEAD_BYTES = MAGIC.length + 4 + 4;
const TAIL_MARK = 0xffffffff;
const TAIL_BYTES = 4 + 6 + 4;
const CHUNK_BYTES = 32 * 1024;
/**
 * Larger records are treated as corrupt. The parser only buffers bytes that it has received, so a
 * bad length field can't trigger a large allocation.
 */
const RECORD_BYTES_MAX = 2 ** 31;

export interface BackupEntry {
  readonly key: Bytes;
  readonly value: Bytes;
}

/** Encodes entries in chunks of at most 32 KiB. */
export function* encodeBackup(entries: Iterable<BackupEntry>): Generator<Bytes> {
  const head = encodeHead();
  let crc = crc32c(head);
  let waiting: Bytes[] = [head];
  let waitingBytes = head.length;
  let count = 0;
  for (const entry of entries) {
    const record = encodeRecord(entry, crc);
    crc = getUint32(record, record.length - 4);
    count++;
    waiting.push(record);
    waitingBytes += record.length;
    if (waitingBytes >= CHUNK_BYTES) {
      yield* cut(concatBytes(...waiting));
      waiting = [];
      waitingBytes = 0;
    }
  }
  yield* cut(concatBytes(...waiting, encodeTail(count, crc)));
}

/** Yields every entry in key order. The table must not change during iteration. */
export function* readEntries(table: TableReader): Generator<BackupEntry> {
  for (let from = EMPTY; ;) {
    const page: BackupEntry[] = [];
    let bytes = 0;
    table.scan(from, undefined, (key, value) => {
      page.push({ key, value });
      bytes += key.length + value.length;
      return bytes < CHUNK_BYTES;
    });
    const last = page.at(-1);
    if (!last) return;
    yield* page;
    from = concatBytes(last.key, Uint8Array.of(0));
  }
}

function* cut(bytes: Bytes): Generator<Bytes> {
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) yield bytes.subarray(at, at + CHUNK_BYTES);
}

/**
 * Decodes a backup and yields its entries in groups. The backup isn't known to be complete until
 * the generator returns, so the caller must be prepared to discard everything until then.
 */
export async function* readBackup(
  source: AsyncIterable<Bytes> | Iterable<Bytes>,
): AsyncGenerator<readonly BackupEntry[], void> {
  const parser = new Parser();
  for await (const chunk of source) {
    const entries = parser.push(chunk);
    if (entries.length > 0) yield entries;
  }
  parser.finish();
}

function encodeHead(): Bytes {
  const head = new Uint8Array(HEAD_BYTES);
  head.set(MAGIC);
  putUint32(head, MAGIC.length, FORMAT);
  putUint32(head, HEAD_BYTES - 4, crc32c(head.subarray(0, HEAD_BYTES - 4)));
  return head;
}

function encodeRecord({ key, value }: BackupEntry, crc: number): Bytes {
  const record = new Uint8Array(8 + key.length + value.length + 4);
  putUint32(record, 0, key.length);
  putUint32(record, 4, value.length);
  record.set(key, 8);
  record.set(value, 8 + key.length);
  putUint32(record, record.length - 4, crc32c(record.subarray(0, record.length - 4), crc));
  return record;
}

function encodeTail(count: number, crc: number): Bytes {
  const tail = new Uint8Array(TAIL_BYTES);
  putUint32(tail, 0, TAIL_MARK);
  putUint48(tail, 4, count);
  putUint32(tail, 10, crc32c(tail.subarray(0, 10), crc));
  return tail;
}

class Parser {
  /** Bytes waiting to be decoded. They're concatenated once `#wanted` bytes have arrived. */
  #pieces: Bytes[] = [];
  #gathered = 0;
  #wanted = 0;
  #rest: Bytes = new Uint8Array(0);
  #hasHead = false;
  #crc = 0;
  #count = 0;
  #hasTail = false;

  push(chunk: Bytes): BackupEntry[] {
    this.#gather(chunk);
    const entries: BackupEntry[] = [];
    if (this.#gathered < this.#wanted) return entries;
    this.#rest = this.#pieces.length === 1 ? this.#pieces[0]! : concatBytes(...this.#pieces);
    if (this.#hasHead || this.#readHead()) {
      while (!this.#hasTail && this.#readNext(entries));
    }
    if (this.#hasTail && this.#rest.length > 0) throw damaged('extra bytes at the end');
    this.#pieces = [this.#rest];
    this.#gathered = this.#rest.length;
    return entries;
  }

  /** Joins pieces of similar size, which keeps the list short when chunks are tiny. */
  #gather(chunk: Bytes): void {
    const pieces = this.#pieces;
    let last = chunk;
    for (let before = pieces.at(-1); before && before.length <= last.length;) {
      pieces.pop();
      last = concatBytes(before, last);
      before = pieces.at(-1);
    }
    pieces.push(last);
    this.#gathered += chunk.length;
  }

  finish(): void {
    if (!this.#hasTail) {
      throw new HoldfastError(
        'corrupt',
        'The backup is incomplete. Copy it again, or use a different backup.',
      );
    }
  }

  #readHead(): boolean {
    const known = Math.min(this.#rest.length, MAGIC.length);
    for (let i = 0; i < known; i++) {
      if (this.#rest[i] !== MAGIC[i]) {
        throw new HoldfastError('invalid-argument', 'This is not a Holdfast backup.');
      }
    }
    if (this.#rest.length < HEAD_BYTES) return false;
    const head = this.#rest.subarray(0, HEAD_BYTES);
    const sum = crc32c(head.subarray(0, HEAD_BYTES - 4));
    if (getUint32(head, HEAD_BYTES - 4) !== sum) throw damaged('invalid header');
    const format = getUint32(head, MAGIC.length);
    if (format > FORMAT) {
      throw new HoldfastError(
        'unsupported',
        `The backup uses format ${format}, which this version can't read. Upgrade Holdfast.`,
      );
    }
    this.#hasHead = true;
    this.#crc = crc32c(head);
    this.#rest = this.#rest.subarray(HEAD_BYTES);
    return true;
  }

  /** Decodes one record or the tail. Returns false if more bytes are needed. */
  #readNext(entries: BackupEntry[]): boolean {
    const rest = this.#rest;
    if (rest.length < 8) return false;
    const keyLength = getUint32(rest, 0);
    if (keyLength === TAIL_MARK) return this.#readTail();
    const valueLength = getUint32(rest, 4);
    const length = 8 + keyLength + valueLength + 4;
    if (length > RECORD_BYTES_MAX) throw damaged(`record ${this.#count + 1}`);
    this.#wanted = length;
    if (rest.length < length) return false;
    this.#wanted = 0;
    this.#crc = crc32c(rest.subarray(0, length - 4), this.#crc);
    if (getUint32(rest, length - 4) !== this.#crc) throw damaged(`record ${this.#count + 1}`);
    this.#count++;
    entries.push({
      key: rest.slice(8, 8 + keyLength),
      value: rest.slice(8 + keyLength, length - 4),
    });
    this.#rest = rest.subarray(length);
    return true;
  }

  #readTail(): boolean {
    const rest = this.#rest;
    if (rest.length < TAIL_BYTES) return false;
    const sum = crc32c(rest.subarray(0, 10), this.#crc);
    if (getUint32(rest, 10) !== sum || getUint48(rest, 4) !== this.#count)
      throw damaged('invalid footer');
    this.#hasTail = true;
    this.#rest = rest.subarray(TAIL_BYTES);
    return false;
  }
}

function damaged(where: string): HoldfastError {
  return new HoldfastError(
    'corrupt',
    `The backup is damaged (${where}), so nothing was restored from it.`,
  );
}

export function backupTooSlow(): HoldfastError {
  return new HoldfastError(
    'resource-exhausted',
    'The backup was read too slowly, and changes made in the meantime used up the memory quota. ' +
      'Write the backup to a faster destination, or raise the quota.',
  );
}
