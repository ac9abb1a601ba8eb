/**
 * Writes checkpoints for one owner. Each checkpoint is written to a spare file, and the previous
 * checkpoint becomes the next spare. We reserve disk space in both files before the table grows, so
 * we can checkpoint and truncate the journal even on a full disk.
 */
import { statSync } from 'node:fs';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { SerialQueue } from '../../../base/collections/serial-queue.ts';
import { syncDirectory } from '../../../base/node/directories.ts';
import type { OrderedTable } from '../../table/ordered-table.ts';
import { isNoSpace } from '../errors.ts';
import { type CheckpointName, checkpointFile, checkpointsIn } from '../files.ts';
import type { JournalStart } from '../journal/recovery.ts';
import { ensureFree, writeZeros, type ZerosOptions } from '../journal/segment.ts';
import type { OwnerCheck } from '../owner.ts';
import { readDirectoryId } from '../progress-file.ts';
import type { AreFormerOwnersGone } from '../take-directory.ts';
import { checkpointBytes, type Pace, writeCheckpoint } from './format.ts';
import { SpareFile } from './spare-file.ts';

/** Extra space to keep after a table shrinks, to avoid repeatedly freeing and reserving it. */
const SPARE_BYTES = 2 ** 25;

export class Checkpoints {
  readonly #directory: string;
  readonly #ownership: OwnerCheck;
  readonly #spare: SpareFile;
  /** The newest checkpoint and the spare file are at least this large. */
  #reservedBytes = 0;
  #isFilling = false;
  /** Serializes operations that extend, truncate, or rename the files. */
  readonly #resizing = new SerialQueue();
  readonly #closed = new AbortController();

  constructor(directory: string, ownership: OwnerCheck, areFormerOwnersGone: AreFormerOwnersGone) {
    this.#directory = directory;
    this.#ownership = ownership;
    this.#spare = new SpareFile(directory, ownership, areFormerOwnersGone);
  }

  /** Takes over a previous owner's spare file, which stops it from publishing a checkpoint. */
  async adoptSpare(): Promise<void> {
    await this.#spare.adopt();
  }

  /** Creates the spare file if needed, and grows it to the size of the newest checkpoint. */
  async prepareSpare(): Promise<void> {
    await this.#recycle();
    this.#fillSpare();
  }

  /** Aborts pending file operations, leaving the files in a state that the next owner can use. */
  async close(): Promise<void> {
    this.#closed.abort();
    await this.#resizing.next(async () => {});
  }

  /** Whether the spare file is still being grown, which takes seconds for a large checkpoint. */
  get isFilling(): boolean {
    return this.#isFilling;
  }

  /**
   * Returns whether there's enough reserved space to checkpoint a table of this size. While the
   * spare file is being grown, we assume that there is, so that commits don't have to wait.
   */
  hasRoomFor(recordBytes: number): boolean {
    return this.#isFilling || this.#reservedBytes >= checkpointBytes(recordBytes);
  }

  /**
   * Reserves disk space for a table of this size by appending zeros to both files. It's safe to
   * call while a checkpoint is being written. Throws `ENOSPC` if the disk is full.
   */
  reserve(recordBytes: number): Promise<void> {
    return this.#resizing.next(() => this.#reserve(recordBytes));
  }

  async #reserve(recordBytes: number): Promise<void> {
    const bytes = checkpointBytes(recordBytes);
    const spare = await this.#spare.open();
    const files = [spare];
    try {
      files.push(await open(this.#newestPath(), 'r+'));
      // Only touch the checkpoint if we're still the owner. A later successor won't reuse it,
      // because the spare file's draft name shows that we have files open. See `#recycle`.
      this.#ownership.ensureOwned();
      const sizes = await Promise.all(files.map(async (file) => (await file.stat()).size));
      this.#reservedBytes = Math.min(...sizes);
      const missing = sizes.reduce((sum, size) => sum + Math.max(0, bytes - size), 0);
      await ensureFree(this.#directory, missing);
      for (const [i, file] of files.entries()) await this.#extend(file, sizes[i]!, bytes);
      this.#reservedBytes = Math.max(bytes, this.#reservedBytes);
    } finally {
      await files[1]?.close();
      await this.#spare.close(spare);
    }
  }

  /** Writes a checkpoint and removes older ones. Throws if another process has taken over. */
  async write(table: OrderedTable, start: JournalStart, pace?: Pace): Promise<void> {
    const directoryId = readDirectoryId(this.#directory);
    const file = await this.#resizing.next(() =>
      this.#openSpare(checkpointBytes(table.recordBytes)),
    );
    try {
      await writeCheckpoint(file, table, start, { directoryId, signal: this.#closed.signal, pace });
    } catch (error) {
      // The failure may be limited to this file's disk blocks, so use a fresh file next time.
      const isFault = !isNoSpace(error) && !this.#closed.signal.aborted;
      await this.#resizing.next(async () => {
        if (isFault) {
          this.#reservedBytes = 0;
          await this.#spare.remove();
        }
        await this.#spare.close(file);
      });
      throw error;
    }
    const name = checkpointFile({ term: this.#ownership.term, sequence: start.position.sequence });
    await this.#resizing.next(async () => {
      try {
        await this.#shrink(file, checkpointBytes(table.usedBytes));
        this.#ownership.ensureOwned();
      } catch (error) {
        await this.#spare.close(file);
        throw error;
      }
      await this.#spare.publish(file, name);
      await syncDirectory(this.#directory);
      await this.#recycle();
      if (this.#spare.exists) return;
      this.#reservedBytes = 0;
      this.#fillSpare();
    });
  }

  /**
   * Opens the spare file and extends it to fit the whole checkpoint up front, so that `reserve` can
   * safely append to it during the write.
   */
  async #openSpare(bytes: number): Promise<FileHandle> {
    const file = await this.#spare.open();
    try {
      const { size } = await file.stat();
      if (size < bytes) await this.#extend(file, size, bytes);
      return file;
    } catch (error) {
      await this.#spare.close(file);
      throw error;
    }
  }

  /** Frees disk space if the table has shrunk a lot. */
  async #shrink(file: FileHandle, neededBytes: number): Promise<void> {
    const bytes = 2 * neededBytes + SPARE_BYTES;
    if ((await file.stat()).size < 2 * bytes) return;
    await file.truncate(bytes);
    this.#reservedBytes = Math.min(this.#reservedBytes, bytes);
  }

  /** Turns the second-newest checkpoint into the spare file, and removes older ones. */
  async #recycle(): Promise<void> {
    const superfluous = this.#own().slice(0, -1);
    const last = superfluous.at(-1);
    for (const name of superfluous) {
      const path = join(this.#directory, checkpointFile(name));
      // Don't reuse a checkpoint that a paused previous owner may still have open in `reserve`.
      const isClosed = name.term === this.#ownership.term || !(await this.#spare.isOpenElsewhere());
      if (name === last && isClosed) await this.#spare.replaceBy(checkpointFile(name));
      else await rm(path, { force: true });
    }
  }

  /**
   * Grows the spare file to the size of the newest checkpoint, creating it if needed. This runs in
   * the background, because a large file takes seconds. If the disk is full, `reserve` retries
   * later.
   */
  #fillSpare(): void {
    const { size } = statSync(this.#newestPath());
    if (this.#reservedBytes >= size) return;
    this.#isFilling = true;
    this.#resizing
      .next(() => this.#fill(size))
      .catch(() => {})
      .finally(() => {
        this.#isFilling = false;
      });
  }

  async #fill(bytes: number): Promise<void> {
    const file = await this.#spare.open();
    try {
      const { size } = await file.stat();
      await ensureFree(this.#directory, bytes - size);
      await this.#extend(file, size, bytes, { synced: true });
      this.#reservedBytes = bytes;
    } finally {
      await this.#spare.close(file);
    }
  }

  /**
   * Writes zeros to make the file system allocate blocks. Unless `synced` is set, a power failure
   * may undo the allocation.
   */
  async #extend(file: FileHandle, from: number, to: number, options?: ZerosOptions): Promise<void> {
    try {
      await writeZeros(file, from, to, { ...options, signal: this.#closed.signal });
    } catch (error) {
      // Give back the partial allocation, so other programs can use the remaining space.
      await file.truncate(from);
      throw error;
    }
  }

  #newestPath(): string {
    return join(this.#directory, checkpointFile(this.#own().at(-1)!));
  }

  /** Lists checkpoints up to our own term, excluding any written by a successor. */
  #own(): CheckpointName[] {
    return checkpointsIn(this.#directory).filter(({ term }) => term <= this.#ownership.term);
  }
}
