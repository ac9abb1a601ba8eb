/**
 * Disk space that the store reserves before it needs it: room in the journal for the next batch, and room in the
 * checkpoint files for the table after that batch. So deletes, compactions and checkpoints work on a full disk.
 */
import type { Clock } from '../../base/clock.ts';
import type { OrderedTable } from '../table/ordered-table.ts';
import type { Checkpoints } from './checkpoint/checkpoints.ts';
import { isNoSpace, isOutOfResources } from './errors.ts';
import type { Journal } from './journal/journal.ts';

/** Bytes that the table may grow by for each byte of a change: the value, and its past versions. */
const GROWTH_FACTOR = 3;
/** The most growth to reserve for in one step, because writes wait for it. */
const GROWTH_STEP_BYTES = 2 ** 25;
/** Headers of changes, and records that a commit writes besides the keys and values of its requests, as a part of a batch. */
const OVERHEAD_PART = 1 / 16;
/** How often the store tries again to reserve space on a full disk, or without free file descriptors. */
const RETRY_MS = 100;
/**
 * How far the current segment may grow while no file descriptor is free for a new one. The limit exists
 * because the next start reads the whole segment into memory.
 */
const SEGMENT_GROWTH_MAX = 2 ** 29;

export interface DiskReserveOptions {
  readonly clock: Clock;
  readonly table: OrderedTable;
  readonly journal: Journal;
  readonly checkpoints: Checkpoints;
  readonly batchBytes: number;
  readonly requestBytesMax: number;
}

export class DiskReserve {
  readonly #options: DiskReserveOptions;
  /** The room that the journal keeps. A larger batch extends its segment, or is written in a checkpoint. */
  readonly #journalBytes: number;
  #requestBytes: number;
  /** Space could not be reserved. Until this time, the store uses only the space that it has. */
  #retryAtMs = 0;

  constructor(options: DiskReserveOptions) {
    this.#options = options;
    this.#journalBytes = batchBytesMax(options.batchBytes, options.requestBytesMax);
    this.#requestBytes = options.requestBytesMax;
  }

  /** Announces the largest request of the next commit. */
  expect(requestBytes: number): void {
    this.#requestBytes = Math.max(requestBytes, this.#options.requestBytesMax);
  }

  get #batchBytesMax(): number {
    return batchBytesMax(this.#options.batchBytes, this.#requestBytes);
  }

  /**
   * Whether a commit may be evaluated now. If not, call `extend`. After `extend` has failed this is true for a moment,
   * because another attempt would fail, too.
   */
  get isReady(): boolean {
    if (this.#isBackingOff) return true;
    const { journal } = this.#options;
    return journal.roomBytes >= this.#journalBytes && this.#covers(this.#batchBytesMax);
  }

  /** The reserve does not cover another batch and cannot be extended. */
  get isLow(): boolean {
    return this.#isBackingOff && !this.#covers(this.#batchBytesMax);
  }

  /** The reserve does not cover another request. */
  get isExhausted(): boolean {
    return !this.#covers(this.#requestBytes);
  }

  /** Reserves space for a batch. If the disk is full, waits for `checkpointing`, which removes old segments. */
  async extend(checkpointing: Promise<void> | undefined): Promise<void> {
    const { journal, clock } = this.#options;
    // Reserves the next owner's segment first, so that the checkpoint files cannot take its space.
    const isCovered =
      this.#covers(this.#batchBytesMax) ||
      ((await this.#succeeds(journal.reserve())) && (await this.#extendCheckpoints()));
    const nextSegment = (): Promise<boolean> =>
      this.#succeeds(journal.makeRoom(this.#journalBytes));
    let hasSegment = await nextSegment();
    if (!hasSegment && checkpointing) {
      await checkpointing;
      hasSegment = await nextSegment();
    }
    if (!isCovered || !hasSegment) this.#retryAtMs = clock.now() + RETRY_MS;
  }

  get #isBackingOff(): boolean {
    // Every put calls this, so it avoids reading the clock, which is the slowest part.
    return this.#retryAtMs > 0 && this.#options.clock.now() < this.#retryAtMs;
  }

  /** Whether the next checkpoint has space for the table after `changedBytes` of changes. */
  #covers(changedBytes: number): boolean {
    const { checkpoints, table } = this.#options;
    const hasRoom = (tableBytes: number): boolean =>
      checkpoints.hasRoomFor(tableBytes + GROWTH_FACTOR * changedBytes);
    // `recordBytes` is exact but slow, because it adds up all indexes. `usedBytes` is never less, so it comes first.
    return hasRoom(table.usedBytes) || hasRoom(table.recordBytes);
  }

  async #extendCheckpoints(): Promise<boolean> {
    const { checkpoints, table } = this.#options;
    const least = table.recordBytes + GROWTH_FACTOR * this.#batchBytesMax;
    const usual =
      least +
      Math.ceil(Math.min(table.recordBytes / 4, GROWTH_STEP_BYTES)) +
      this.#options.batchBytes;
    return (
      (await this.#succeeds(checkpoints.reserve(usual))) ||
      (await this.#succeeds(checkpoints.reserve(least)))
    );
  }

  /** Returns false if the disk is full, or if the process can open no file for the moment. */
  async #succeeds(attempt: Promise<void>): Promise<boolean> {
    try {
      await attempt;
      return true;
    } catch (error) {
      const canGrow = this.#options.journal.roomBytes > -SEGMENT_GROWTH_MAX;
      if (isNoSpace(error) || (isOutOfResources(error) && canGrow)) return false;
      throw error;
    }
  }
}

/** The largest possible batch: a full one, and one more request. */
function batchBytesMax(batchBytes: number, requestBytes: number): number {
  return Math.ceil((1 + OVERHEAD_PART) * batchBytes + 1.25 * requestBytes);
}

/** Size of the first journal segment: space for any batch, but small for stores with little use. */
export function firstSegmentBytes(batchBytes: number, requestBytesMax: number): number {
  return Math.ceil((1.3 * batchBytesMax(batchBytes, requestBytesMax)) / batchBytes) * batchBytes;
}
