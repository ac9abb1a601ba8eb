/**
 * Writes the checkpoints of one owner. Each goes into a spare file, and the previous checkpoint becomes the spare
 * file for the next one. Disk space for both is reserved before the table grows. So a checkpoint is possible on a
 * full disk, and the journal can always be truncated.
 */
import { statSync } from 'node:fs';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { SerialQueue } from '../../../base/collections/serial-queue.ts';
import { syncDirectory } from '../../../base/node/directories.ts';
import type { OrderedTable } from '../../table/ordered-table.ts';
import { isNoSpace } from '../errors.ts';
import { type CheckpointName, checkpointFile, checkpointsIn } from '../files.ts';
import { ensureFree, writeZeros, type ZerosOptions } from '../journal/segment.ts';
import type { OwnerCheck } from '../owner.ts';
import { readDirectoryId } from '../progress-file.ts';
import type { AreFormerOwnersGone } from '../take-directory.ts';
import { type CheckpointStart, checkpointBytes, type Pace, writeCheckpoint } from './format.ts';
import { SpareFile } from './spare-file.ts';

/** Space that is kept after a table has shrunk, so that it is not freed and reserved again and again. */
const SPARE_BYTES = 2 ** 25;

export class Checkpoints {
  readonly #directory: string;
  readonly #ownership: OwnerCheck;
  readonly #spare: SpareFile;
  /** The newest checkpoint and the spare file are at least this large. */
  #reservedBytes = 0;
  #isFilling = false;
  /** Extends, shortens and renames the files, one at a time. */
  readonly #resizing = new SerialQueue();
  readonly #closed = new AbortController();

  constructor(directory: string, ownership: OwnerCheck, areFormerOwnersGone: AreFormerOwnersGone) {
    this.#directory = directory;
    this.#ownership = ownership;
    this.#spare = new SpareFile(directory, ownership, areFormerOwnersGone);
  }

  /** Takes over the spare file of a former owner. From then on, that owner cannot publish a checkpoint. */
  async adoptSpare(): Promise<void> {
    await this.#spare.adopt();
  }

  /** Creates the spare file if there is none, and makes it as large as the newest checkpoint. */
  async prepareSpare(): Promise<void> {
    await this.#recycle();
    this.#fillSpare();
  }

  /** Stops the work on the files. The next owner can use them as they are. */
  async close(): Promise<void> {
    this.#closed.abort();
    await this.#resizing.next(async () => {});
  }

  /** The spare file is being extended to the size of the newest checkpoint. A large file takes seconds. */
  get isFilling(): boolean {
    return this.#isFilling;
  }

  /**
   * Whether enough disk space is reserved for checkpoints of a table of this size. While the spare file is being
   * filled, this is assumed, because commits would otherwise wait for it.
   */
  hasRoomFor(recordBytes: number): boolean {
    return this.#isFilling || this.#reservedBytes >= checkpointBytes(recordBytes);
  }

  /**
   * Reserves disk space for a table of this size, by adding zeros to the ends of both files. This is safe
   * while a checkpoint is being written. Throws `ENOSPC`.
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
      // While the spare file is open, it has its draft name. That tells a successor not to reuse the
      // checkpoint, which is open too; see `#recycle`.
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

  /** Writes a checkpoint and removes older ones. Throws after a takeover. */
  async write(table: OrderedTable, start: CheckpointStart, pace?: Pace): Promise<void> {
    const directoryId = readDirectoryId(this.#directory);
    const file = await this.#resizing.next(() =>
      this.#openSpare(checkpointBytes(table.recordBytes)),
    );
    try {
      await writeCheckpoint(file, table, start, { directoryId, signal: this.#closed.signal, pace });
    } catch (error) {
      // The fault may be in the blocks of this file only, so the next checkpoint gets a new one.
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
   * Opens the spare file and extends it to hold the whole checkpoint. `reserve` can then append to the file
   * while the checkpoint is written.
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

  /** Frees disk space after the table has become much smaller. */
  async #shrink(file: FileHandle, neededBytes: number): Promise<void> {
    const bytes = 2 * neededBytes + SPARE_BYTES;
    if ((await file.stat()).size < 2 * bytes) return;
    await file.truncate(bytes);
    this.#reservedBytes = Math.min(this.#reservedBytes, bytes);
  }

  /** Turns the checkpoint before the newest one into the spare file, and removes older ones. */
  async #recycle(): Promise<void> {
    const superfluous = this.#own().slice(0, -1);
    const last = superfluous.at(-1);
    for (const name of superfluous) {
      const path = join(this.#directory, checkpointFile(name));
      // A former owner that was stopped within `reserve` could still extend the checkpoint.
      const isClosed = name.term === this.#ownership.term || !(await this.#spare.isOpenElsewhere());
      if (name === last && isClosed) await this.#spare.replaceBy(checkpointFile(name));
      else await rm(path, { force: true });
    }
  }

  /**
   * Makes the spare file as large as the newest checkpoint, and creates it if necessary. Does not wait for the
   * end, because a large file takes seconds. If the disk has no space for it, `reserve` tries again.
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

  /** Writes zeros, so that the file system allocates the blocks. Without `synced`, a power cut may free them again. */
  async #extend(file: FileHandle, from: number, to: number, options?: ZerosOptions): Promise<void> {
    try {
      await writeZeros(file, from, to, { ...options, signal: this.#closed.signal });
    } catch (error) {
      // Leaves the rest of the disk to other programs.
      await file.truncate(from);
      throw error;
    }
  }

  #newestPath(): string {
    return join(this.#directory, checkpointFile(this.#own().at(-1)!));
  }

  /** The checkpoints up to this term, without those of a successor that has taken over meanwhile. */
  #own(): CheckpointName[] {
    return checkpointsIn(this.#directory).filter(({ term }) => term <= this.#ownership.term);
  }
}
