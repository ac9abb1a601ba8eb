/**
 * Replays the journal's batches since the last checkpoint, in order.
 *
 * Each owner writes its own segments, and its first batch records which batch it continues from. A
 * paused owner may wake up and write more batches after it's been replaced, so we trace the history
 * backward from the newest term. Batches that no successor continued from are ignored, which is
 * safe because they were never acknowledged.
 */
import { fdatasyncSync, fstatSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate as endOfTurn } from 'node:timers/promises';
import type { Bytes } from '../../../base/bytes.ts';
import { readFully, withFile } from '../../../base/node/directories.ts';
import { damagedFile, missingFile, mixedFiles, olderFiles, truncatedFile } from '../errors.ts';
import { isBefore, type SegmentName, segmentFile, segmentsIn } from '../files.ts';
import {
  BATCH_HEAD,
  decodeBatch,
  isTornEnd,
  type JournalBatch,
  type Position,
  roundToSectors,
} from './format.ts';

/** The replay yields to the event loop after this many bytes. */
const SLICE_BYTES = 2 ** 16;

/** The journal position where a checkpoint ends and replay begins. */
export interface JournalStart {
  readonly position: Position;
  /** The first segment that may hold a later batch. */
  readonly segment: SegmentName;
  /**
   * Whether the segment may be missing because it's created after the checkpoint. This happens for
   * a new store, a restore, or a full disk.
   */
  readonly isSegmentPending?: boolean;
}

/** Returns the `JournalStart` for a checkpoint written before its owner has a journal. */
export function startWithoutJournal(term: number, position: Position): JournalStart {
  return { position, segment: { term, number: 1 }, isSegmentPending: true };
}

export interface Recovered {
  readonly position: Position;
  readonly batches: number;
  /** The total size of those batches in the journal. */
  readonly bytes: number;
  /** The term of the newest owner that has written a batch. */
  readonly term: number;
  /** The last batch and its location, or `undefined` if there are none after the checkpoint. */
  readonly last:
    | { readonly segment: SegmentName; readonly at: number; readonly bytes: Bytes }
    | undefined;
}

/** Replays the journal. The bytes passed to `apply` are only valid during that call. */
export function recover(
  directory: string,
  start: JournalStart,
  apply: (changes: Bytes) => void,
): Promise<Recovered> {
  return new Recovery(directory, start, apply).run();
}

/**
 * Rewrites and syncs the last batch. If its original sync failed, it may exist only in the page
 * cache, and everything that we write next depends on it.
 */
export function rewriteLastBatch(directory: string, { last }: Recovered): void {
  if (!last) return;
  withFile(join(directory, segmentFile(last.segment)), 'r+', (fd) => {
    writeSync(fd, last.bytes, 0, last.bytes.length, last.at);
    fdatasyncSync(fd);
  });
}

/** The range of one owner's batches that's part of the store's history. */
interface TermRange {
  readonly term: number;
  readonly firstSegment: number;
  /** The batch that the next owner continued from, or `undefined` for the newest owner. */
  readonly end: Position | undefined;
}

class Recovery {
  readonly #directory: string;
  readonly #start: JournalStart;
  readonly #apply: (changes: Bytes) => void;
  readonly #segments: readonly SegmentName[];
  #position: Position;
  #batches = 0;
  #bytes = 0;
  #buffer = new Uint8Array(0);
  #last: Recovered['last'];
  /** The salt for the term being replayed, or `undefined` before its first batch. */
  #salt: number | undefined;

  constructor(directory: string, start: JournalStart, apply: (changes: Bytes) => void) {
    this.#directory = directory;
    this.#start = start;
    this.#apply = apply;
    this.#position = start.position;
    this.#segments = segmentsIn(directory).filter((name) => !isBefore(name, start.segment));
  }

  async run(): Promise<Recovered> {
    const ranges = this.#findRanges();
    for (const range of ranges) await this.#replay(range);
    const term = ranges.at(-1)?.term ?? this.#start.segment.term;
    const replayed = { batches: this.#batches, bytes: this.#bytes };
    return { ...replayed, position: this.#position, term, last: this.#last };
  }

  /**
   * Traces the history from the newest owner back to the checkpoint. Returns ranges oldest first.
   */
  #findRanges(): TermRange[] {
    const { position, segment, isSegmentPending } = this.#start;
    const ranges: TermRange[] = [];
    let term = this.#newestTerm();
    let end: Position | undefined;
    while (term > segment.term) {
      const first = this.#firstBatchOf(term);
      if (!first || first.previous.term >= term)
        throw damagedFile(segmentFile({ term, number: 1 }));
      ranges.unshift({ term, firstSegment: 1, end });
      end = first.previous;
      if (isSame(end, position)) return ranges;
      term = end.term;
    }
    if (term < segment.term) throw mixedFiles(this.#directory);
    // The process exited after writing the checkpoint but before creating the segment.
    if (!end && isSegmentPending && !this.#has(segment)) return [];
    return [{ term, firstSegment: segment.number, end }, ...ranges];
  }

  /** The term of the newest owner that has written a batch. */
  #newestTerm(): number {
    const { segment } = this.#start;
    const later = [...new Set(this.#segments.map(({ term }) => term))].reverse();
    const hasStarted = (term: number): boolean =>
      term === segment.term || this.#firstBatchOf(term) !== undefined;
    return later.find(hasStarted) ?? segment.term;
  }

  #has({ term, number }: SegmentName): boolean {
    return this.#segments.some((one) => one.term === term && one.number === number);
  }

  /**
   * Returns an owner's first batch, which records the batch that it continues from. If that segment
   * is missing, a newer checkpoint must have replaced it, so we report the checkpoint as missing.
   */
  #firstBatchOf(term: number): JournalBatch | undefined {
    const name = { term, number: 1 };
    if (!this.#has(name)) throw missingFile(`the checkpoint before ${segmentFile(name)}`);
    return this.#firstBatchIn(name);
  }

  #firstBatchIn(name: SegmentName, salt?: number): JournalBatch | undefined {
    const file = this.#read(name);
    const batch = decodeBatch(file, 0);
    if (!batch && !isTornEnd(file, 0, salt)) throw damagedFile(segmentFile(name));
    return batch;
  }

  async #replay({ term, firstSegment, end }: TermRange): Promise<void> {
    let name = { term, number: firstSegment };
    let next = name;
    this.#salt = undefined;
    do {
      name = next;
      next = { term, number: name.number + 1 };
      if (!this.#has(name)) throw missingFile(segmentFile(name));
    } while (await this.#replaySegment(name, end));
    // Owners create their next segment in advance, so it may exist, but it must be empty.
    if (!end && this.#has(next) && this.#firstBatchIn(next, this.#salt))
      throw damagedFile(segmentFile(name));
    if (end && !isSame(end, this.#position)) throw damagedFile(segmentFile(name));
  }

  /** Replays a segment, and returns whether the journal continues in the same owner's next one. */
  async #replaySegment(name: SegmentName, end: Position | undefined): Promise<boolean> {
    const file = this.#read(name);
    const { position: start } = this.#start;
    let last = start.sequence;
    let sliceEnd = SLICE_BYTES;
    for (let at = 0; at < file.length;) {
      if (end && this.#position.sequence >= end.sequence) return false;
      const batch = decodeBatch(file, at);
      if (!batch) {
        if (end || !isTornEnd(file, at, this.#salt)) throw damagedFile(segmentFile(name));
        break;
      }
      this.#salt = batch.salt;
      if (file.length < batch.segmentBytes) throw truncatedFile(segmentFile(name));
      const bytes = BATCH_HEAD + batch.changes.length;
      if (batch.sequence > start.sequence) {
        this.#add(batch, name, file.subarray(at, at + bytes), at);
      } else if (batch.sequence === start.sequence && !isSame(batch, start)) {
        throw damagedFile(segmentFile(name));
      }
      if (batch.isLastInSegment) return true;
      last = batch.sequence;
      at += roundToSectors(bytes);
      if (at < sliceEnd) continue;
      await endOfTurn();
      sliceEnd = at + SLICE_BYTES;
    }
    // The checkpoint includes a batch that's missing from this segment, so the segment is stale.
    if (last < start.sequence) throw olderFiles(this.#directory);
    return false;
  }

  #add(batch: JournalBatch, segment: SegmentName, bytes: Bytes, at: number): void {
    if (!isSame(batch.previous, this.#position)) throw damagedFile(segmentFile(segment));
    this.#apply(batch.changes);
    this.#batches++;
    this.#bytes += roundToSectors(bytes.length);
    this.#position = { term: batch.term, sequence: batch.sequence, sum: batch.sum };
    this.#last = { segment, at, bytes };
  }

  /**
   * Reads a segment into a shared buffer, so the result is only valid until the next call.
   * Allocating a new buffer would cost more than the read itself.
   */
  #read(name: SegmentName): Bytes {
    this.#last &&= { ...this.#last, bytes: this.#last.bytes.slice() };
    return withFile(join(this.#directory, segmentFile(name)), 'r', (fd) => {
      const { size } = fstatSync(fd);
      if (size > this.#buffer.length) this.#buffer = new Uint8Array(size);
      const file = this.#buffer.subarray(0, size);
      // Segments only get their final name once they're complete, so an empty one was truncated.
      if (size === 0 || !readFully(fd, file)) throw truncatedFile(segmentFile(name));
      return file;
    });
  }
}

function isSame(a: Position, b: Position): boolean {
  return a.term === b.term && a.sequence === b.sequence && a.sum === b.sum;
}
