/**
 * Reserves disk space ahead of time, so that deletes and checkpoints still work on a
 * full disk. We keep enough room in the journal for the next batch, and enough in the checkpoint
 * files for the table after that batch.
 */
import type { Clock } from '../../base/clock.ts';
import type { OrderedTable } from '../table/ordered-table.ts';
import type { Checkpoints } from './checkpoint/checkpoints.ts';
import { isNoSpace, isOutOfResources } from './errors.ts';
import { BATCH_BYTES } from './journal/batch.ts';
import type { Journal } from './journal/journal.ts';

/** How much the table can grow per byte changed, because one change can add several rows. */
const GROWTH_FACTOR = 3;
/** Maximum extra space to reserve in one step, because writes have to wait for it. */
const GROWTH_STEP_BYTES = 2 ** 25;
/** Allowance for change headers and bookkeeping records, as a fraction of the batch size. */
const OVERHEAD_PART = 1 / 16;
/** How often to retry reserving space when the disk is full or file descriptors have run out. */
const RETRY_MS = 100;
/**
 * How much the current segment may grow while there's no file descriptor available for a new one.
 * It's limited because the next startup reads the whole segment into memory.
 */
const SEGMENT_GROWTH_MAX = 2 ** 29;

export interface DiskReserveOptions {
  readonly clock: Clock;
  readonly table: OrderedTable;
  readonly journal: Journal;
  readonly checkpoints: Checkpoints;
  readonly usualRequestBytes: number;
}

export class DiskReserve {
  readonly #options: DiskReserveOptions;
  /**
   * Free space to keep in the journal. A larger batch extends its segment or goes in a checkpoint.
   */
  readonly #journalBytes: number;
  #requestBytes: number;
  /** After a reservation fails, the store makes do with its existing space until this time. */
  #retryAtMs = 0;

  constructor(options: DiskReserveOptions) {
    this.#options = options;
    this.#journalBytes = batchBytesMax(options.usualRequestBytes);
    this.#requestBytes = options.usualRequestBytes;
  }

  /** Sets the size of the largest request in the next commit. */
  expect(requestBytes: number): void {
    this.#requestBytes = Math.max(requestBytes, this.#options.usualRequestBytes);
  }

  get #batchBytesMax(): number {
    return batchBytesMax(this.#requestBytes);
  }

  /**
   * Whether a commit can run now. If not, call `extend`. This is also briefly true after `extend`
   * fails, because retrying right away would just fail again.
   */
  get isReady(): boolean {
    if (this.#isBackingOff) return true;
    const { journal } = this.#options;
    return journal.roomBytes >= this.#journalBytes && this.#covers(this.#batchBytesMax);
  }

  /** Whether the reserve is too small for another batch and can't be extended. */
  get isLow(): boolean {
    return this.#isBackingOff && !this.#covers(this.#batchBytesMax);
  }

  /** Whether the reserve is too small for even one more request. */
  get isExhausted(): boolean {
    return !this.#covers(this.#requestBytes);
  }

  /** Reserves space for a batch. If the disk is full, waits for `checkpointing`, which removes old segments. */
  async extend(checkpointing: Promise<void> | undefined): Promise<void> {
    const { journal, clock } = this.#options;
    // Reserve the next owner's segment first, so that the checkpoint files can't take its space.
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
    // This runs on every put, so skip the relatively slow clock read when possible.
    return this.#retryAtMs > 0 && this.#options.clock.now() < this.#retryAtMs;
  }

  /** Returns whether the next checkpoint will still fit after `changedBytes` of changes. */
  #covers(changedBytes: number): boolean {
    const { checkpoints, table } = this.#options;
    const hasRoom = (tableBytes: number): boolean =>
      checkpoints.hasRoomFor(tableBytes + GROWTH_FACTOR * changedBytes);
    // Try `usedBytes` first as a cheap upper bound. `recordBytes` is exact, but sums every index.
    return hasRoom(table.usedBytes) || hasRoom(table.recordBytes);
  }

  async #extendCheckpoints(): Promise<boolean> {
    const { checkpoints, table } = this.#options;
    const least = table.recordBytes + GROWTH_FACTOR * this.#batchBytesMax;
    const usual =
      least + Math.ceil(Math.min(table.recordBytes / 4, GROWTH_STEP_BYTES)) + BATCH_BYTES;
    return (
      (await this.#succeeds(checkpoints.reserve(usual))) ||
      (await this.#succeeds(checkpoints.reserve(least)))
    );
  }

  /** Returns false if the disk is full, or if the process temporarily can't open files. */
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

/** Returns the largest possible batch size, which is a full batch plus one more request. */
function batchBytesMax(requestBytes: number): number {
  return Math.ceil((1 + OVERHEAD_PART) * BATCH_BYTES + 1.25 * requestBytes);
}

/** Sizes the first journal segment to fit any batch while keeping lightly used stores small. */
export function firstSegmentBytes(usualRequestBytes: number): number {
  return Math.ceil((1.3 * batchBytesMax(usualRequestBytes)) / BATCH_BYTES) * BATCH_BYTES;
}
