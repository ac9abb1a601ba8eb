/**
 * An allocator for records (a key and its value) outside the JavaScript heap, so that millions of them do not
 * slow down the garbage collector.
 *
 * A record is: length of the key (2 bytes), length of the value (4), key, value. Its address counts units of
 * 8 bytes, so that 32 bits can address 32 GiB. Memory comes in chunks of 256 KiB. The slot of a removed
 * record is reused for the next record of the same size. A chunk without records is freed.
 *
 * A pin keeps removed records for snapshots. An example with the records A and B:
 *
 *   pin 1       shows A, B
 *   remove A    pin 1 is the newest, so A goes to its list
 *   pin 2       shows B
 *   remove B    B goes to the list of pin 2
 *   release 2   B goes to the list of pin 1, which still shows it
 *   release 1   A and B are freed
 *
 * Replaced index blocks pass through the pins in the same way, and are then reused. But a block that was
 * created after pin 1 is reused as soon as pin 2 is released, because pin 1 does not show it.
 *
 * A list of free slots is not searched when a chunk is freed. Instead the generation of the chunk rises, and slots of an
 * earlier generation are skipped.
 */
import { copyBytes, writeBytes } from '../../base/allocate.ts';
import { type Bytes, EMPTY, getUint32, putUint32 } from '../../base/bytes.ts';

const UNIT_BYTES = 8;
const CHUNK_BITS = 15;
const CHUNK_UNITS = 2 ** CHUNK_BITS;
/** The number of chunks that an address of 32 bits can reach. */
const CHUNKS_MAX = 2 ** (32 - CHUNK_BITS);
const HEAD_BYTES = 6;
export const CHUNK_BYTES: number = CHUNK_UNITS * UNIT_BYTES;
/** The number of addresses in one block of a `SortedIndex`. */
export const BLOCK_ENTRIES = 256;
export const KEY_BYTES_MAX: number = 2 ** 16 - 1;

/** Free chunks that are kept for reuse. */
const SPARE_CHUNKS = 16;
/** Replaced index blocks that are kept for reuse: 16 MiB. */
const SPARE_BLOCKS = 8_192;
/** Each new record frees this many records of released snapshots, so that no single call is slow. */
const RECLAIMED_PER_RECORD = 8;
/** The most records in one list. A list that is at least half full moves between pins as a whole. */
const LIST_RECORDS = 1_024;

/** With more generations, `generation · 2^32 + address` would not be an exact number. */
const GENERATIONS = 2 ** 21;

interface Chunk {
  /** Units that have been allocated. The rest was never used. */
  end: number;
  /** Units of records that the table or a snapshot uses. */
  used: number;
  /** Incremented when the chunk is emptied, which invalidates its entries in the free lists. */
  generation: number;
  /** New slots are taken from this chunk, so it is kept even when it is empty. */
  isCurrent: boolean;
  /** Its records are being moved to other chunks, so it takes no new ones. */
  isEvacuating: boolean;
}

/** Records that are freed together. */
export interface RecordList {
  readonly lists: number[][];
  bytes: number;
}

/** Keeps the records of one point in time for its snapshots. */
export interface Pin {
  snapshots: number;
  /** Records removed while this was the newest pin. Only this pin and earlier ones still show them. */
  readonly removed: RecordList;
  /** Index blocks that were replaced while this was the newest pin. */
  readonly blocks: IndexBlock[];
  /** Pins have rising numbers. */
  readonly number: number;
}

/** Memory for the addresses and abbreviated keys of an index block, with the number of the newest pin at its creation. */
export interface IndexBlock {
  readonly entries: Uint32Array;
  readonly createdAfter: number;
}

/**
 * The size of a record in units. Above 1 KiB it is rounded up by at most a sixteenth, so that there are few
 * different sizes. Checkpoints use the same layout: a change here needs a new version in
 * `storage/file/checkpoint/format.ts`.
 */
function unitsFor(keyBytes: number, valueBytes: number): number {
  const units = Math.ceil((HEAD_BYTES + keyBytes + valueBytes) / UNIT_BYTES);
  if (units <= 128) return units;
  const grain = 2 ** (Math.floor(Math.log2(units)) - 4);
  return Math.ceil(units / grain) * grain;
}

/** Slots are reused for records of the same size whose keys have the same first byte. */
function slotKind(section: number, units: number): number {
  return units * 256 + section;
}

export const ABBREVIATED_BYTES = 4;

/** Four bytes of a key as a number, which is fast to compare. Bytes beyond the key count as zeros. */
export function abbreviatedKey(bytes: Bytes, from: number, end: number): number {
  let number = 0;
  for (let at = from; at < from + ABBREVIATED_BYTES; at++)
    number = number * 0x100 + (at < end ? bytes[at]! : 0);
  return number;
}

/** The length of the key of the record at this offset. */
function keyLength(memory: Bytes, at: number): number {
  return memory[at]! * 0x100 + memory[at + 1]!;
}

export class RecordHeap {
  readonly #memory: Bytes[] = [];
  readonly #chunks: Chunk[] = [];
  readonly #freeNumbers: number[] = [];
  readonly #spare: Bytes[] = [];
  /** Free slots by `slotKind`. An entry is `generation · 2^32 + address`. */
  readonly #freeSlots = new Map<number, number[]>();
  /**
   * The chunk from which new slots are taken, by the first byte of the key. So the records of the log, which are removed
   * in the order in which they were added, leave whole chunks empty, and not holes between records that stay.
   */
  readonly #current: number[] = new Array(256).fill(-1);
  /** Oldest first. */
  readonly #pins: Pin[] = [];
  readonly #spareBlocks: Uint32Array[] = [];
  #newestPin = 0;
  /** Includes the blocks that snapshots still use. */
  #spareBlockCount = 0;
  /** Removed records of released snapshots, which are freed a few at a time. */
  readonly #reclaimable: number[][] = [];
  /** Bytes of all records that the table or a snapshot uses. */
  usedBytes = 0;
  /** Bytes taken from the operating system for records. */
  allocatedBytes = 0;

  add(key: Bytes, value: Bytes): number {
    if (this.#reclaimable.length > 0) this.#reclaimSome();
    const units = unitsFor(key.length, value.length);
    const section = key[0] ?? 0;
    const address = this.#reuseSlot(section, units) ?? this.#newSlot(section, units);
    this.#chunks[address >>> CHUNK_BITS]!.used += units;
    this.usedBytes += units * UNIT_BYTES;
    const memory = this.#memory[address >>> CHUNK_BITS]!;
    const at = (address & (CHUNK_UNITS - 1)) * UNIT_BYTES;
    memory[at] = key.length >>> 8;
    memory[at + 1] = key.length;
    putUint32(memory, at + 2, value.length);
    writeBytes(memory, writeBytes(memory, at + HEAD_BYTES, key), value);
    return address;
  }

  /** Removes a record. It stays readable for existing snapshots. */
  remove(address: number): void {
    const bytes = this.bytesAt(address);
    const newest = this.#pins.at(-1);
    if (newest) {
      addToList(newest.removed, address, bytes);
    } else {
      this.usedBytes -= bytes;
      this.#giveBack(address);
    }
  }

  /** Keeps all present records, or those of an earlier pin, until the pin is released. */
  pin(earlier?: Pin): Pin {
    const pin = earlier ?? this.#newPin();
    pin.snapshots++;
    return pin;
  }

  #newPin(): Pin {
    const number = ++this.#newestPin;
    const pin = { snapshots: 0, removed: { lists: [], bytes: 0 }, blocks: [], number };
    this.#pins.push(pin);
    return pin;
  }

  /**
   * Removed records pass to the previous pin, or are freed if there is none. So there are never more pins than
   * open snapshots.
   */
  release(pin: Pin): void {
    if (--pin.snapshots > 0) return;
    const index = this.#pins.lastIndexOf(pin);
    this.#pins.splice(index, 1);
    // Avoids reading index -1, which would take longer than the rest of this method.
    const earlier = index > 0 ? this.#pins[index - 1] : undefined;
    for (const block of pin.blocks) {
      if (earlier && block.createdAfter < earlier.number) earlier.blocks.push(block);
      else this.#spareBlocks.push(block.entries);
    }
    if (earlier) moveList(pin.removed, earlier.removed);
    else {
      this.usedBytes -= pin.removed.bytes;
      for (const list of pin.removed.lists) this.#reclaimable.push(list);
    }
  }

  /** Removes the records that a snapshot has added, before it is released. */
  removeAll(added: RecordList): void {
    moveList(added, this.#pins.at(-1)!.removed);
  }

  /** Memory for one index block. The contents of `entries` are undefined. */
  newIndexBlock(): IndexBlock {
    const entries = this.#spareBlocks.pop();
    if (entries) this.#spareBlockCount--;
    return {
      entries: entries ?? new Uint32Array(2 * BLOCK_ENTRIES),
      createdAfter: this.#newestPin,
    };
  }

  /**
   * Takes back a block that only snapshots use. A batch replaces a block for almost every key that it writes.
   * Allocating all of them anew would cost more than the rest of the write.
   */
  removeIndexBlock({ entries, createdAfter }: IndexBlock): void {
    if (this.#spareBlockCount >= SPARE_BLOCKS) return;
    this.#spareBlockCount++;
    const newest = this.#pins.at(-1);
    if (newest) newest.blocks.push({ entries, createdAfter });
    else this.#spareBlocks.push(entries);
  }

  /** Uses memory that is full of records as a chunk. Visits each run of records with the same first byte. */
  appendChunk(
    memory: Bytes,
    visit: (firstByte: number, addresses: number[], bytes: number) => void,
  ): void {
    const chunk = this.#addChunk(memory);
    const base = chunk * CHUNK_UNITS;
    const units = memory.length / UNIT_BYTES;
    this.#chunks[chunk]!.end = units;
    this.#chunks[chunk]!.used = units;
    this.usedBytes += memory.length;
    for (let at = 0; at < units; ) {
      const from = at;
      const section = this.#sectionAt(base + at);
      const addresses: number[] = [];
      for (; at < units && this.#sectionAt(base + at) === section; at += this.#unitsAt(base + at))
        addresses.push(base + at);
      visit(section, addresses, (at - from) * UNIT_BYTES);
    }
  }

  /** Compares the key of a record with `key`. The first `known` bytes count as equal. */
  compare(address: number, key: Bytes, known = 0): number {
    const memory = this.#memory[address >>> CHUNK_BITS]!;
    const at = (address & (CHUNK_UNITS - 1)) * UNIT_BYTES;
    const length = keyLength(memory, at);
    const shorter = Math.min(length, key.length);
    for (let i = known, from = at + HEAD_BYTES; i < shorter; i++) {
      const difference = memory[from + i]! - key[i]!;
      if (difference !== 0) return difference;
    }
    return length - key.length;
  }

  /** Compares the first `length` bytes. The key of the record is at least that long. */
  comparePrefix(address: number, key: Bytes, length: number): number {
    const memory = this.#memory[address >>> CHUNK_BITS]!;
    const from = (address & (CHUNK_UNITS - 1)) * UNIT_BYTES + HEAD_BYTES;
    for (let i = 0; i < length; i++) {
      if (i === key.length) return 1;
      const difference = memory[from + i]! - key[i]!;
      if (difference !== 0) return difference;
    }
    return 0;
  }

  /** The same as `abbreviatedKey` for the key of a record. */
  abbreviatedKeyAt(address: number, from: number): number {
    const memory = this.#memory[address >>> CHUNK_BITS]!;
    const at = (address & (CHUNK_UNITS - 1)) * UNIT_BYTES;
    const end = at + HEAD_BYTES + keyLength(memory, at);
    return abbreviatedKey(memory, at + HEAD_BYTES + from, end);
  }

  /** The length of the common prefix of two keys. Views of the keys would cost more than the comparison. */
  prefixLength(address: number, other: number): number {
    const a = this.#memory[address >>> CHUNK_BITS]!;
    const b = this.#memory[other >>> CHUNK_BITS]!;
    const from = (address & (CHUNK_UNITS - 1)) * UNIT_BYTES;
    const otherFrom = (other & (CHUNK_UNITS - 1)) * UNIT_BYTES;
    const end = HEAD_BYTES + Math.min(keyLength(a, from), keyLength(b, otherFrom));
    let at = HEAD_BYTES;
    while (at < end && a[from + at] === b[otherFrom + at]) at++;
    return at - HEAD_BYTES;
  }

  /** Returns a copy, or with `borrow` a view that is valid until the record is removed. */
  key(address: number, borrow = false): Bytes {
    const memory = this.#memory[address >>> CHUNK_BITS]!;
    const at = (address & (CHUNK_UNITS - 1)) * UNIT_BYTES;
    const start = at + HEAD_BYTES;
    const end = start + keyLength(memory, at);
    return borrow ? memory.subarray(start, end) : copyBytes(memory, start, end);
  }

  value(address: number, borrow = false): Bytes {
    const memory = this.#memory[address >>> CHUNK_BITS]!;
    const at = (address & (CHUNK_UNITS - 1)) * UNIT_BYTES;
    const start = at + HEAD_BYTES + keyLength(memory, at);
    const end = start + getUint32(memory, at + 2);
    return borrow ? memory.subarray(start, end) : copyBytes(memory, start, end);
  }

  /** The size of a record in memory and in a checkpoint. */
  bytesAt(address: number): number {
    return this.#unitsAt(address) * UNIT_BYTES;
  }

  /** A view of a whole record. */
  record(address: number): Bytes {
    const from = (address & (CHUNK_UNITS - 1)) * UNIT_BYTES;
    return this.#memory[address >>> CHUNK_BITS]!.subarray(from, from + this.bytesAt(address));
  }

  /**
   * Returns the addresses in the chunk with the fewest bytes in use. The caller moves these records, which frees the
   * chunk. The addresses of removed records are included. Returns nothing while little memory is wasted.
   */
  evacuateSparsest(): number[] {
    if (this.allocatedBytes <= 1.5 * this.usedBytes + SPARE_CHUNKS * CHUNK_BYTES) return [];
    let best = -1;
    for (const [number, { end, used, isCurrent, isEvacuating }] of this.#chunks.entries()) {
      const isFull = used * UNIT_BYTES === this.#memory[number]!.length;
      if (end === 0 || isFull || isEvacuating || isCurrent) continue;
      if (best < 0 || used < this.#chunks[best]!.used) best = number;
    }
    if (best < 0) return [];
    const chunk = this.#chunks[best]!;
    chunk.generation++;
    chunk.isEvacuating = true;
    const addresses: number[] = [];
    const base = best * CHUNK_UNITS;
    for (let at = 0; at < chunk.end; at += this.#unitsAt(base + at)) addresses.push(base + at);
    return addresses;
  }

  #unitsAt(address: number): number {
    const memory = this.#memory[address >>> CHUNK_BITS]!;
    const at = (address & (CHUNK_UNITS - 1)) * UNIT_BYTES;
    return unitsFor(keyLength(memory, at), getUint32(memory, at + 2));
  }

  /** The first byte of the key of a record. */
  #sectionAt(address: number): number {
    return this.#memory[address >>> CHUNK_BITS]![
      (address & (CHUNK_UNITS - 1)) * UNIT_BYTES + HEAD_BYTES
    ]!;
  }

  #reuseSlot(section: number, units: number): number | undefined {
    const slots = this.#freeSlots.get(slotKind(section, units));
    for (let slot = slots?.pop(); slot !== undefined; slot = slots!.pop()) {
      const address = slot >>> 0;
      const generation = (slot - address) / 2 ** 32;
      if (this.#chunks[address >>> CHUNK_BITS]!.generation === generation) return address;
    }
    return undefined;
  }

  #newSlot(section: number, units: number): number {
    // A large record gets its own chunk, because it could leave much of a standard chunk unused.
    if (units > CHUNK_UNITS / 2) {
      const number = this.#addChunk(new Uint8Array(units * UNIT_BYTES));
      this.#chunks[number]!.end = units;
      return number * CHUNK_UNITS;
    }
    let number = this.#current[section]!;
    let chunk = this.#chunks[number];
    if (!chunk || chunk.end + units > CHUNK_UNITS) {
      if (chunk) chunk.isCurrent = false;
      if (chunk?.used === 0) this.#dropChunk(number);
      number = this.#addChunk(this.#spare.pop() ?? new Uint8Array(CHUNK_BYTES));
      this.#current[section] = number;
      chunk = this.#chunks[number]!;
      chunk.isCurrent = true;
    }
    const address = number * CHUNK_UNITS + chunk.end;
    chunk.end += units;
    return address;
  }

  #addChunk(memory: Bytes): number {
    const number = this.#freeNumbers.pop() ?? this.#chunks.length;
    if (number >= CHUNKS_MAX) throw new RangeError('a table cannot have more than 32 GiB');
    this.#memory[number] = memory;
    this.#chunks[number] ??= {
      end: 0,
      used: 0,
      generation: 0,
      isCurrent: false,
      isEvacuating: false,
    };
    this.allocatedBytes += memory.length;
    return number;
  }

  #dropChunk(number: number): void {
    const chunk = this.#chunks[number]!;
    const memory = this.#memory[number]!;
    chunk.end = 0;
    chunk.isEvacuating = false;
    chunk.generation++;
    this.allocatedBytes -= memory.length;
    this.#memory[number] = EMPTY;
    if (chunk.generation < GENERATIONS) this.#freeNumbers.push(number);
    const isUsual = memory.length === CHUNK_BYTES;
    if (isUsual && this.#spare.length < SPARE_CHUNKS) this.#spare.push(memory);
  }

  #reclaimSome(): void {
    const addresses = this.#reclaimable.at(-1)!;
    for (let some = RECLAIMED_PER_RECORD; some > 0 && addresses.length > 0; some--) {
      this.#giveBack(addresses.pop()!);
    }
    if (addresses.length === 0) this.#reclaimable.pop();
  }

  #giveBack(address: number): void {
    const number = address >>> CHUNK_BITS;
    const chunk = this.#chunks[number]!;
    const units = this.#unitsAt(address);
    chunk.used -= units;
    if (chunk.used === 0 && !chunk.isCurrent) {
      this.#dropChunk(number);
      return;
    }
    if (chunk.isEvacuating) return;
    const slot = chunk.generation * 2 ** 32 + address;
    const kind = slotKind(this.#sectionAt(address), units);
    const slots = this.#freeSlots.get(kind);
    if (slots) slots.push(slot);
    else this.#freeSlots.set(kind, [slot]);
  }
}

export function addToList(removed: RecordList, address: number, bytes: number): void {
  removed.bytes += bytes;
  const last = removed.lists.at(-1);
  if (last && last.length < LIST_RECORDS) last.push(address);
  else removed.lists.push([address]);
}

function moveList(from: RecordList, to: RecordList): void {
  to.bytes += from.bytes;
  for (const list of from.lists) {
    if (list.length >= LIST_RECORDS / 2) to.lists.push(list);
    else for (const address of list) addToList(to, address, 0);
  }
}
