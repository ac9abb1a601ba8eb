/**
 * Allocates records (key-value pairs) outside the JavaScript heap, so that millions of them don't
 * slow down the garbage collector.
 *
 * A record consists of the key length (2 bytes), the value length (4 bytes), the key, and the
 * value. Addresses are in 8-byte units, so 32 bits can address 32 GiB. Memory is allocated in 256
 * KiB chunks. A removed record's slot is reused for the next record of the same size, and empty
 * chunks are freed.
 *
 * A pin keeps removed records alive for snapshots. For example, with records A and B:
 *
 *   pin 1       sees A and B
 *   remove A    A goes on pin 1's list, because pin 1 is the newest
 *   pin 2       sees B
 *   remove B    B goes on pin 2's list
 *   release 2   B moves to pin 1's list, because pin 1 still sees it
 *   release 1   A and B are freed
 *
 * Replaced index blocks move between pins the same way before they're reused. The difference is
 * that a block created after pin 1 can be reused as soon as pin 2 is released, since pin 1 never
 * saw it.
 *
 * When a chunk is freed, we don't search the free lists for its slots. We increment the chunk's
 * generation instead, and skip any slot from an earlier generation.
 */
import { copyBytes, writeBytes } from '../../base/allocate.ts';
import { type Bytes, EMPTY, getUint32, putUint32 } from '../../base/bytes.ts';

const UNIT_BYTES = 8;
const CHUNK_BITS = 15;
const CHUNK_UNITS = 2 ** CHUNK_BITS;
/** How many chunks a 32-bit address can reach. */
const CHUNKS_MAX = 2 ** (32 - CHUNK_BITS);
const HEAD_BYTES = 6;
export const CHUNK_BYTES: number = CHUNK_UNITS * UNIT_BYTES;
/** The number of addresses in one block of a `SortedIndex`. */
export const BLOCK_ENTRIES = 256;

/** How many free chunks to keep for reuse. */
const SPARE_CHUNKS = 16;
/** How many replaced index blocks to keep for reuse (16 MiB). */
const SPARE_BLOCKS = 8_192;
/** Each insert frees this many records from released snapshots, which amortizes the cost. */
const RECLAIMED_PER_RECORD = 8;
/**
 * Maximum records per list. Lists that are at least half full move between pins without copying.
 */
const LIST_RECORDS = 1_024;

/** With more generations, `generation · 2^32 + address` wouldn't be a safe integer. */
const GENERATIONS = 2 ** 21;

interface Chunk {
  /** How many units have been handed out. The rest of the chunk is untouched. */
  end: number;
  /** How many units the table or a snapshot is still using. */
  used: number;
  /** Incremented when the chunk is emptied, which invalidates its entries in the free lists. */
  generation: number;
  /** Whether new slots come from this chunk, in which case it's kept even when empty. */
  isCurrent: boolean;
  /** Whether its records are being moved elsewhere, in which case it doesn't accept new ones. */
  isEvacuating: boolean;
}

/** Records that are freed together. */
export interface RecordList {
  readonly lists: number[][];
  bytes: number;
}

/** Keeps the records from one point in time alive for snapshots. */
export interface Pin {
  snapshots: number;
  /** Records removed while this was the newest pin. Only this pin and earlier ones can see them. */
  readonly removed: RecordList;
  /** Index blocks that were replaced while this was the newest pin. */
  readonly blocks: IndexBlock[];
  /** Increases with each new pin. */
  readonly number: number;
}

/**
 * Storage for an index block's addresses and abbreviated keys. `createdAfter` is the newest pin's
 * number when the block was created.
 */
export interface IndexBlock {
  readonly entries: Uint32Array;
  readonly createdAfter: number;
}

/**
 * Returns a record's size in units. Sizes above 1 KiB are rounded up by at most a sixteenth, to
 * limit the number of size classes. Checkpoints use the same layout, so changing this requires a
 * new version in `storage/file/checkpoint/format.ts`.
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

/** Packs four key bytes into a number for fast comparison, padding short keys with zeros. */
export function abbreviatedKey(bytes: Bytes, from: number, end: number): number {
  let number = 0;
  for (let at = from; at < from + ABBREVIATED_BYTES; at++)
    number = number * 0x100 + (at < end ? bytes[at]! : 0);
  return number;
}

/** Returns the key length for the record at this offset. */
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
   * The chunk to allocate from, indexed by the key's first byte. This keeps log records together.
   * They're removed in FIFO order, so they free up whole chunks instead of leaving holes between
   * long-lived records.
   */
  readonly #current: number[] = new Array(256).fill(-1);
  /** Oldest first. */
  readonly #pins: Pin[] = [];
  readonly #spareBlocks: Uint32Array[] = [];
  #newestPin = 0;
  /** How many index blocks are kept for reuse, including the ones that snapshots still use. */
  #spareBlockCount = 0;
  /** Removed records from released snapshots, waiting to be freed a few at a time. */
  readonly #reclaimable: number[][] = [];
  /** Total size of the records that the table or a snapshot uses. */
  usedBytes = 0;
  /** Total memory allocated for records. */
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

  /** Keeps all current records alive until release. Pass `earlier` to share an existing pin. */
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
   * Releases a snapshot's pin, which keeps records that were removed later from being freed. If an
   * older pin exists, it takes over those records, because its snapshots may still read them.
   */
  release(pin: Pin): void {
    if (--pin.snapshots > 0) return;
    const index = this.#pins.lastIndexOf(pin);
    this.#pins.splice(index, 1);
    // Avoid reading index -1, which would take longer than the rest of this method.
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

  /** Removes the records that a snapshot added. Call this before releasing the snapshot. */
  removeAll(added: RecordList): void {
    moveList(added, this.#pins.at(-1)!.removed);
  }

  /** Allocates an index block. `entries` may contain stale data. */
  newIndexBlock(): IndexBlock {
    const entries = this.#spareBlocks.pop();
    if (entries) this.#spareBlockCount--;
    return {
      entries: entries ?? new Uint32Array(2 * BLOCK_ENTRIES),
      createdAfter: this.#newestPin,
    };
  }

  /**
   * Recycles a block that only snapshots still use. A batch replaces a block for nearly every key
   * that it writes, and allocating them all from scratch would cost more than the rest of the
   * write.
   */
  removeIndexBlock({ entries, createdAfter }: IndexBlock): void {
    if (this.#spareBlockCount >= SPARE_BLOCKS) return;
    this.#spareBlockCount++;
    const newest = this.#pins.at(-1);
    if (newest) newest.blocks.push({ entries, createdAfter });
    else this.#spareBlocks.push(entries);
  }

  /**
   * Adopts a buffer full of records as a chunk, and visits each run with the same first key byte.
   */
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
    for (let at = 0; at < units;) {
      const from = at;
      const section = this.#sectionAt(base + at);
      const addresses: number[] = [];
      for (; at < units && this.#sectionAt(base + at) === section; at += this.#unitsAt(base + at))
        addresses.push(base + at);
      visit(section, addresses, (at - from) * UNIT_BYTES);
    }
  }

  /** Compares a record's key with `key`, assuming that the first `known` bytes are equal. */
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

  /** Compares only the first `length` bytes. The record's key must be at least that long. */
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

  /** Like `abbreviatedKey`, but for a record's key. */
  abbreviatedKeyAt(address: number, from: number): number {
    const memory = this.#memory[address >>> CHUNK_BITS]!;
    const at = (address & (CHUNK_UNITS - 1)) * UNIT_BYTES;
    const end = at + HEAD_BYTES + keyLength(memory, at);
    return abbreviatedKey(memory, at + HEAD_BYTES + from, end);
  }

  /**
   * Returns two keys' common prefix length. It avoids views, which cost more than the comparison.
   */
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

  /**
   * Returns a copy of the key, or with `borrow`, a view that's valid until the record is removed.
   */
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

  /** Returns a record's size, which is the same in memory and in a checkpoint. */
  bytesAt(address: number): number {
    return this.#unitsAt(address) * UNIT_BYTES;
  }

  /** Returns a view of the whole record. */
  record(address: number): Bytes {
    const from = (address & (CHUNK_UNITS - 1)) * UNIT_BYTES;
    return this.#memory[address >>> CHUNK_BITS]!.subarray(from, from + this.bytesAt(address));
  }

  /**
   * Picks the emptiest chunk and returns all its record addresses, including removed records. The
   * caller frees the chunk by moving the live ones. Returns an empty array if little memory is
   * wasted.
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

  /** Returns the first byte of a record's key. */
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
    if (number >= CHUNKS_MAX) throw new RangeError("a table can't exceed 32 GiB");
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
