/** One owner's write-ahead journal. Making a batch durable takes one write and one sync. */
import { closeSync, fdatasyncSync, statSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import type { Bytes } from '../../../base/bytes.ts';
import { storageFailed } from '../errors.ts';
import {
  isBefore,
  removeSegmentsBefore,
  type SegmentName,
  segmentFile,
  segmentsIn,
} from '../files.ts';
import type { AreFormerOwnersGone } from '../take-directory.ts';
import {
  BATCH_HEAD,
  type Position,
  roundToSectors,
  SECTOR_BYTES,
  writeBatchHead,
} from './format.ts';
import {
  createSegment,
  hasReservedSegment,
  recycleSegment,
  reserveOldSegment,
  reserveSegment,
  type Segment,
  type SegmentOwner,
  takeReservedSegment,
} from './segment.ts';

/** Segments double in size up to this limit, so that a busy store rarely has to switch. */
const SEGMENT_BYTES_MAX = 2 ** 21;

export interface JournalOptions extends SegmentOwner {
  /** The directory path as the user provided it. */
  readonly path: string;
  /** A random number below 2^32; see `format.ts`. */
  readonly salt: number;
  /** Size of the first segment. */
  readonly segmentBytes: number;
  readonly areFormerOwnersGone: AreFormerOwnersGone;
}

export class Journal {
  readonly #options: JournalOptions;
  #position: Position;
  #segment: Segment;
  #next: Segment | undefined;
  #preparing: Promise<void> | undefined;
  /** Settles once the next owner's segment is created, or creating it fails. */
  #reserving: Promise<void> | undefined;
  #end = 0;
  /** Total bytes written since the journal was opened. */
  writtenBytes = 0;

  private constructor(options: JournalOptions, position: Position, segment: Segment) {
    this.#options = options;
    this.#position = position;
    this.#segment = segment;
  }

  /**
   * Starts a journal that continues from `position`. Its first batch records that position, and is
   * durable by the time this resolves. From then on, recovery ignores any batches that a previous
   * owner writes. `old` is an obsolete segment to reuse if no segment was reserved.
   */
  static async open(
    options: JournalOptions,
    position: Position,
    old?: SegmentName,
  ): Promise<Journal> {
    const { directory, ownership, segmentBytes } = options;
    const name = { term: ownership.term, number: 1 };
    const segment =
      (await takeReservedSegment(options, name)) ??
      (old
        ? await recycleSegment(directory, old, name)
        : await createSegment(options, 1, segmentBytes));
    const journal = new Journal(options, position, segment);
    try {
      journal.#writeEmpty();
    } catch (error) {
      await journal.close();
      throw error;
    }
    journal.reserve().catch(() => {});
    return journal;
  }

  /**
   * Whether another program deleted or replaced the current segment, or moved the directory. Don't
   * read this during `restart`.
   */
  get isDeleted(): boolean {
    const { ino, dev } = this.#segment;
    const path = join(this.#options.path, segmentFile(this.#segment));
    const present = statSync(path, { throwIfNoEntry: false });
    return present?.ino !== ino || present.dev !== dev;
  }

  /** The last batch that was written. */
  get position(): Position {
    return this.#position;
  }

  /** The current segment. The next batch goes into this one or the one after it. */
  get segment(): SegmentName {
    return this.#segment;
  }

  /** The largest batch that still fits in the current segment. */
  get roomBytes(): number {
    // The last sector is reserved for the batch that points to the next segment.
    return this.#segment.bytes - this.#end - SECTOR_BYTES;
  }

  /** Writes a batch and returns the file that must be synced. */
  write(batch: Bytes, length: number, isLast = false): number {
    const position = this.#writeHead(batch, length, isLast);
    const { fd } = this.#segment;
    for (let done = 0; done < length;) {
      done += writeSync(fd, batch, done, length - done, this.#end + done);
    }
    const bytes = roundToSectors(length);
    this.#end += bytes;
    this.writtenBytes += bytes;
    this.#position = position;
    // Create the next segment early, since the thread pool may be busy and we'll need the segment
    // as soon as a maximum-size batch no longer fits.
    if (this.#end > this.#segment.bytes / 8) this.#prepare().catch(() => {});
    return fd;
  }

  /**
   * Switches to the next segment if a batch of this size wouldn't fit. Don't call this during a
   * write or sync. Throws `ENOSPC` if the disk is full.
   */
  async makeRoom(bytes: number): Promise<void> {
    if (this.roomBytes >= bytes) return;
    await this.#prepare();
    // If another store replaced the directory, the file that we just opened may belong to it.
    this.#options.ownership.ensureOwned();
    const next = this.#next!;
    try {
      this.#writeEmpty(true);
      this.#begin(next);
    } catch (error) {
      // Even `ENOSPC` is fatal here. The current segment may already point to the next one, so we
      // can't keep appending to it.
      throw storageFailed(error);
    }
  }

  #begin(next: Segment): void {
    closeSync(this.#segment.fd);
    this.#segment = next;
    this.#next = undefined;
    this.#end = 0;
    this.#writeEmpty();
  }

  /** Writes and syncs an empty batch. Each segment begins with one; see `isTornEnd`. */
  #writeEmpty(isLast = false): void {
    fdatasyncSync(this.write(new Uint8Array(BATCH_HEAD), BATCH_HEAD, isLast));
  }

  /** Assigns a position to a batch that is written in a checkpoint instead of the journal. */
  assignPosition(batch: Bytes, length: number): Position {
    this.#position = this.#writeHead(batch, length, false);
    return this.#position;
  }

  #writeHead(batch: Bytes, length: number, isLast: boolean): Position {
    const { term, bytes: segmentBytes } = this.#segment;
    const { salt } = this.#options;
    const options = { term, previous: this.#position, segmentBytes, salt, isLast };
    return writeBatchHead(batch, length, options);
  }

  /**
   * Recycles the current segment as the next one when the disk is full. Every batch must already be
   * in a checkpoint, and no write or sync may be in progress.
   */
  async restart(): Promise<void> {
    await this.#preparing?.catch(() => {});
    const { directory } = this.#options;
    this.#begin(this.#next ?? (await recycleSegment(directory, this.#segment, this.#nextName())));
  }

  /** Reserves the next owner's first segment if needed. Throws `ENOSPC` if the disk is full. */
  reserve(): Promise<void> {
    const { segmentBytes } = this.#options;
    this.#reserving ??= reserveSegment(this.#options, segmentBytes).finally(() => {
      this.#reserving = undefined;
    });
    return this.#reserving;
  }

  /**
   * Removes segments that a checkpoint has made obsolete. If we couldn't reserve a segment for the
   * next owner, we recycle the newest obsolete one for that purpose, but only once no previous
   * owner can still write to it.
   */
  async removeBefore(first: SegmentName): Promise<void> {
    const { directory, ownership, areFormerOwnersGone } = this.#options;
    const old = segmentsIn(directory).findLast((name) => isBefore(name, first));
    if (!old) return;
    const isClosed = old.term === ownership.term || (await areFormerOwnersGone(old.term));
    const isNeeded = !hasReservedSegment(directory);
    if (isNeeded && isClosed) await reserveOldSegment(directory, old);
    await removeSegmentsBefore(directory, isNeeded ? old : first);
  }

  async close(): Promise<void> {
    await this.#preparing?.catch(() => {});
    await this.#reserving?.catch(() => {});
    if (this.#next) closeSync(this.#next.fd);
    closeSync(this.#segment.fd);
  }

  #prepare(): Promise<void> {
    if (this.#next) return Promise.resolve();
    this.#preparing ??= this.#createNext().finally(() => {
      this.#preparing = undefined;
    });
    return this.#preparing;
  }

  async #createNext(): Promise<void> {
    const { segmentBytes } = this.#options;
    const bytes = Math.max(segmentBytes, Math.min(2 * this.#segment.bytes, SEGMENT_BYTES_MAX));
    this.#next = await createSegment(this.#options, this.#segment.number + 1, bytes);
    this.reserve().catch(() => {});
  }

  #nextName(): SegmentName {
    return { term: this.#segment.term, number: this.#segment.number + 1 };
  }
}
