/**
 * Replays the journal: all batches since a checkpoint, in order.
 *
 * Each owner writes segments of its own term, and its first batch names the batch that it continues from. A
 * former owner that was stopped may write into its own segments later. So the history is traced back from the
 * newest term, and batches that no successor continued from are ignored. They were never acknowledged.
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

/** The place in the journal where a checkpoint ends. */
export interface JournalStart {
  readonly position: Position;
  /** The first segment that may hold a later batch. */
  readonly segment: SegmentName;
  /** The segment is created after the checkpoint (new store, restore, full disk), so it may be missing. */
  readonly isSegmentPending?: boolean;
}

/** The start for a checkpoint that an owner writes before it has a journal. */
export function startWithoutJournal(term: number, position: Position): JournalStart {
  return { position, segment: { term, number: 1 }, isSegmentPending: true };
}

export interface Recovered {
  readonly position: Position;
  readonly batches: number;
  /** The space that these batches take in the journal. */
  readonly bytes: number;
  /** The term of the newest owner that has written a batch. */
  readonly term: number;
  /** The last batch and its place; `undefined` if there is none after the checkpoint. */
  readonly last:
    | { readonly segment: SegmentName; readonly at: number; readonly bytes: Bytes }
    | undefined;
}

/** The changes that `apply` gets are valid only during the call. */
export function recover(
  directory: string,
  start: JournalStart,
  apply: (changes: Bytes) => void,
): Promise<Recovered> {
  return new Recovery(directory, start, apply).run();
}

/**
 * Writes and syncs the last batch again. After a failed sync it may be in the page cache only, and everything
 * that follows depends on it.
 */
export function rewriteLastBatch(directory: string, { last }: Recovered): void {
  if (!last) return;
  withFile(join(directory, segmentFile(last.segment)), 'r+', (fd) => {
    writeSync(fd, last.bytes, 0, last.bytes.length, last.at);
    fdatasyncSync(fd);
  });
}

/** The batches of one owner that belong to the history. */
interface TermRange {
  readonly term: number;
  readonly firstSegment: number;
  /** The batch that the next owner continued from; `undefined` for the newest owner. */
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
  /** The salt of the owner whose batches are being read; `undefined` before its first batch. */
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

  /** Traces the history from the newest owner back to the checkpoint. The oldest range comes first. */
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
    // The process ended between the checkpoint and the creation of the segment.
    if (!end && isSegmentPending && !this.#has(segment)) return [];
    return [{ term, firstSegment: segment.number, end }, ...ranges];
  }

  /** The term of the newest owner that has written a batch. */
  #newestTerm(): number {
    const { segment } = this.#start;
    const later = [...new Set(this.#segments.map(({ term }) => term))].reverse();
    const hasBegun = (term: number): boolean =>
      term === segment.term || this.#firstBatchOf(term) !== undefined;
    return later.find(hasBegun) ?? segment.term;
  }

  #has({ term, number }: SegmentName): boolean {
    return this.#segments.some((one) => one.term === term && one.number === number);
  }

  /**
   * The first batch of an owner, which names the batch that it continues from. If its segment is missing, a
   * newer checkpoint had replaced the segment, and that checkpoint is missing, too.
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
    // The owner creates its next segment in advance. It must be empty.
    if (!end && this.#has(next) && this.#firstBatchIn(next, this.#salt))
      throw damagedFile(segmentFile(name));
    if (end && !isSame(end, this.#position)) throw damagedFile(segmentFile(name));
  }

  /** Returns whether the journal continues in the next segment of this owner. */
  async #replaySegment(name: SegmentName, end: Position | undefined): Promise<boolean> {
    const file = this.#read(name);
    const { position: start } = this.#start;
    let last = start.sequence;
    let sliceEnd = SLICE_BYTES;
    for (let at = 0; at < file.length; ) {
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
    // The checkpoint contains a later batch of this segment. The segment lacks it, so it is an older copy.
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

  /** The result is valid until the next call. The buffer is reused, because allocating it costs more than the read. */
  #read(name: SegmentName): Bytes {
    this.#last &&= { ...this.#last, bytes: this.#last.bytes.slice() };
    return withFile(join(this.#directory, segmentFile(name)), 'r', (fd) => {
      const { size } = fstatSync(fd);
      if (size > this.#buffer.length) this.#buffer = new Uint8Array(size);
      const file = this.#buffer.subarray(0, size);
      // A segment gets its name when it is complete, so an empty one was truncated.
      if (size === 0 || !readFully(fd, file)) throw truncatedFile(segmentFile(name));
      return file;
    });
  }
}

function isSame(a: Position, b: Position): boolean {
  return a.term === b.term && a.sequence === b.sequence && a.sum === b.sum;
}
