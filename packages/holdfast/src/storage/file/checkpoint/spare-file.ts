/**
 * The file that reserves disk space for the next checkpoint. It's renamed to a draft name whenever
 * its process has it open. That lets a successor tell when the file is closed and safe to reuse,
 * even if the previous owner is only paused and later resumes.
 */
import { constants, existsSync, readdirSync, statSync } from 'node:fs';
import { type FileHandle, open, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setPermissions } from '../../../base/node/directories.ts';
import { draftCheckpointFile, heldFile, spareFile } from '../files.ts';
import { isOwned, type OwnerCheck } from '../owner.ts';
import type { AreFormerOwnersGone } from '../take-directory.ts';

const FORMER = /^(spare|draft-checkpoint|held)-([0-9]+)$/;

export class SpareFile {
  readonly #directory: string;
  readonly #ownership: OwnerCheck;
  readonly #areFormerOwnersGone: AreFormerOwnersGone;
  readonly #path: string;
  readonly #draft: string;
  /** The number of open handles. */
  #openings = 0;

  constructor(directory: string, ownership: OwnerCheck, areFormerOwnersGone: AreFormerOwnersGone) {
    this.#directory = directory;
    this.#ownership = ownership;
    this.#areFormerOwnersGone = areFormerOwnersGone;
    this.#path = join(directory, spareFile(ownership.term));
    this.#draft = join(directory, draftCheckpointFile(ownership.term));
  }

  get exists(): boolean {
    return existsSync(this.#path) || existsSync(this.#draft);
  }

  /**
   * Takes over previous owners' spare files, and keeps the largest. If a file may still be open, we
   * rename it so that its owner can't publish a checkpoint, and leave it until that owner exits.
   */
  async adopt(): Promise<void> {
    const areClosed = await this.#areFormerOwnersGone();
    for (const { name, term, mayBeOpen } of this.#formerFiles()) {
      if (mayBeOpen && !areClosed) await this.#rename(name, heldFile(term));
      else if (this.#size(name) > this.#size(spareFile(this.#ownership.term)))
        await this.replaceBy(name);
      else await rm(join(this.#directory, name), { force: true });
    }
  }

  /** Returns whether a previous owner may still be running with its spare file open. */
  async isOpenElsewhere(): Promise<boolean> {
    const mayBeOpen = this.#formerFiles().some((file) => file.mayBeOpen);
    return mayBeOpen && !(await this.#areFormerOwnersGone());
  }

  #formerFiles(): { name: string; term: number; mayBeOpen: boolean }[] {
    return readdirSync(this.#directory).flatMap((name) => {
      const [, kind, digits] = FORMER.exec(name) ?? [];
      const term = Number(digits);
      return term < this.#ownership.term ? [{ name, term, mayBeOpen: kind !== 'spare' }] : [];
    });
  }

  /** Makes another file the spare by renaming it. */
  async replaceBy(name: string): Promise<void> {
    await this.#rename(name, spareFile(this.#ownership.term));
  }

  /**
   * Opens the file, creating it if needed. Throws after a takeover, because the same file name may
   * now belong to a new store at this path.
   */
  async open(): Promise<FileHandle> {
    this.#ownership.ensureOwned();
    this.#openings++;
    let file: FileHandle | undefined;
    try {
      if (this.#openings === 1) {
        await this.adopt();
        await renameIfPresent(this.#path, this.#draft);
      }
      const isNew = !existsSync(this.#draft);
      file = await open(this.#draft, constants.O_RDWR | constants.O_CREAT, 0o600);
      this.#ownership.ensureOwned();
      if (isNew) setPermissions(file.fd, this.#directory);
      return file;
    } catch (error) {
      this.#openings--;
      await file?.close();
      throw error;
    }
  }

  async close(file: FileHandle): Promise<void> {
    this.#openings--;
    await file.close();
    const isLast = this.#openings === 0 && isOwned(this.#ownership);
    if (isLast) await renameIfPresent(this.#draft, this.#path);
  }

  /** Closes the file and renames it to a checkpoint. Fails if a successor has taken it. */
  async publish(file: FileHandle, name: string): Promise<void> {
    this.#openings--;
    await file.close();
    await rename(this.#draft, join(this.#directory, name));
  }

  async remove(): Promise<void> {
    for (const path of [this.#path, this.#draft]) await rm(path, { force: true }).catch(() => {});
  }

  /** Returns -1 if the file is missing. */
  #size(name: string): number {
    return statSync(join(this.#directory, name), { throwIfNoEntry: false })?.size ?? -1;
  }

  async #rename(from: string, to: string): Promise<void> {
    if (from !== to) await renameIfPresent(join(this.#directory, from), join(this.#directory, to));
  }
}

/** Ignores a missing file, since a successor may have taken it. */
async function renameIfPresent(from: string, to: string): Promise<void> {
  try {
    await rename(from, to);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
  }
}
