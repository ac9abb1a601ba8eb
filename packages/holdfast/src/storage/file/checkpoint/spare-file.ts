/**
 * Reserved disk space for the next checkpoint. The file has a draft name for as long as its process has it open. So a
 * successor can tell when it is closed and safe to reuse, even if that process is merely paused and resumes later.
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
  /** How many times the file is open. */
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
   * Takes over the files of former owners, and keeps the largest. A file that may still be open is renamed,
   * so that its owner cannot publish a checkpoint, and is kept until that owner has ended.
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

  /** Whether a former owner may still be running with its spare file open. */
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

  /** Renames another file to be the spare one. */
  async replaceBy(name: string): Promise<void> {
    await this.#rename(name, spareFile(this.#ownership.term));
  }

  /** Creates the file if it is missing. After a takeover it throws: the name may belong to a new store at this path. */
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

  /** Closes the file, and gives it its name as a checkpoint. Fails if a successor has taken it. */
  async publish(file: FileHandle, name: string): Promise<void> {
    this.#openings--;
    await file.close();
    await rename(this.#draft, join(this.#directory, name));
  }

  async remove(): Promise<void> {
    for (const path of [this.#path, this.#draft]) await rm(path, { force: true }).catch(() => {});
  }

  /** -1 if the file is missing. */
  #size(name: string): number {
    return statSync(join(this.#directory, name), { throwIfNoEntry: false })?.size ?? -1;
  }

  async #rename(from: string, to: string): Promise<void> {
    if (from !== to) await renameIfPresent(join(this.#directory, from), join(this.#directory, to));
  }
}

/** The file may be missing because a successor has taken it. */
async function renameIfPresent(from: string, to: string): Promise<void> {
  try {
    await rename(from, to);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
  }
}
