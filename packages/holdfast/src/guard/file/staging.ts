/**
 * A folder that holds new file contents until their commit is applied.
 *
 * Each process listens on a socket in the folder, and prefixes its files with the socket's name.
 * That lets us find files left by dead processes without relying on process IDs, which aren't
 * unique across containers.
 */
import {
  chmodSync,
  closeSync,
  existsSync,
  fsync,
  linkSync,
  lstatSync,
  openSync,
  readdirSync,
  realpathSync,
  renameSync,
  rmSync,
  type Stats,
  statSync,
  writeFile,
  writeFileSync,
} from 'node:fs';
import { link, open, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { toHex } from '../../base/bytes.ts';
import {
  makeDirectory,
  syncDirectory,
  toPath,
  unlessMissing,
} from '../../base/node/directories.ts';
import { type LocalSocket, listenIn, probeSocket } from '../../base/node/local-socket.ts';
import type { Random } from '../../base/random.ts';
import { HoldfastError } from '../../model/errors.ts';
import { PRIVATE, PROBE_PREFIX } from './changes.ts';

const SMALL_BYTES_MAX = 1 << 16;
const fsyncAsync = promisify(fsync);
const writeFileAsync = promisify(writeFile);

export class StagingFolder {
  /**
   * The data directory, as an absolute path with symbolic links resolved. This keeps the files and
   * their marks together even if a link is repointed later.
   */
  readonly root: string;
  readonly #path: string;
  readonly #owner: LocalSocket;
  #files = 0;

  private constructor(root: string, path: string, owner: LocalSocket) {
    this.root = root;
    this.#path = path;
    this.#owner = owner;
  }

  /**
   * Creates the directory and its staging folder, and tests the operations that a commit needs.
   * Throws `unsupported` if any of that fails.
   */
  static async open(place: string | URL, random: Random): Promise<StagingFolder> {
    let folder: StagingFolder | undefined;
    try {
      const directory = toPath(place);
      makeDirectory(directory);
      const root = realpathSync(directory);
      const path = join(root, PRIVATE, 'stage');
      const folders = [join(root, PRIVATE), path];
      // With a symbolic link, the `chmod` below would change another directory's mode.
      const link = folders.find((own) =>
        lstatSync(own, { throwIfNoEntry: false })?.isSymbolicLink(),
      );
      if (link) throw new Error(`${link} is a symbolic link`);
      makeDirectory(path);
      // Other users must not be able to replace the marks or read private files while they're
      // staged. Keep the setgid bit so that new files inherit the directory's group.
      const mode = 0o700 | (statSync(root).mode & 0o2000);
      for (const own of folders) chmodSync(own, mode);
      folder = new StagingFolder(root, path, await listenIn(path, toHex(random.bytes(12))));
      await folder.#probe();
      return folder;
    } catch (cause) {
      await folder?.close();
      throw new HoldfastError(
        'unsupported',
        `Can't write, link, rename, and sync files in ${place}. Choose a directory on a local disk that this process can write to. Cause: ${(cause as Error).message}`,
        { cause },
      );
    }
  }

  freshName(): string {
    return `${this.#owner.name}.${this.#files++}`;
  }

  pathOf(name: string): string {
    return join(this.#path, name);
  }

  has(name: string): boolean {
    return existsSync(this.pathOf(name));
  }

  /** Keeps a file's current content, so that `restore` can roll back a change. */
  keep(name: string, target: string): void {
    linkSync(target, this.pathOf(`${name}.old`));
  }

  restore(name: string, target: string): void {
    this.install(`${name}.old`, target);
  }

  async write(name: string, data: Uint8Array | string): Promise<void> {
    // Calls that only touch the page cache are cheaper to run synchronously than through the thread
    // pool.
    const fd = openSync(this.pathOf(name), 'wx', 0o644);
    try {
      if (data.length <= SMALL_BYTES_MAX) writeFileSync(fd, data);
      else await writeFileAsync(fd, data);
      await fsyncAsync(fd);
    } finally {
      closeSync(fd);
    }
  }

  /** Makes the directory entries durable. `write` has already synced the contents. */
  async sync(): Promise<void> {
    await syncDirectory(this.#path);
  }

  /**
   * Syncs the data directory. Every commit does this, so we open and close it synchronously to save
   * two trips through the thread pool.
   */
  async syncRoot(): Promise<void> {
    if (process.platform === 'win32') return;
    const fd = openSync(this.root, 'r');
    await fsyncAsync(fd).finally(() => closeSync(fd));
  }

  /** Replaces `target` with a staged file. The staged file is kept, so this is safe to retry. */
  install(name: string, target: string): void {
    const staged = this.pathOf(name);
    // Skip a redundant rename. Windows rejects it while `target` is open, so a change that failed
    // for that reason couldn't be rolled back.
    if (isSameFile(staged, target)) return;
    // Use a new name, because Windows can still list a deleted link from an earlier attempt.
    const link = this.pathOf(this.freshName());
    linkSync(staged, link);
    try {
      renameSync(link, target);
    } finally {
      // Remove the temporary link in case the rename failed.
      rmSync(link, { force: true });
    }
  }

  /**
   * Deletes a data file, if it exists. On Windows, we move it away first, because a deleted file
   * can keep its name until its last reader closes it, and later changes would vanish with it.
   */
  delete(target: string): void {
    if (process.platform !== 'win32') {
      rmSync(target, { force: true });
      return;
    }
    const name = this.freshName();
    unlessMissing(() => renameSync(target, this.pathOf(name)));
    this.remove([name]);
  }

  /** Durably gives a staged file the same mode, owner, and group as the file it will replace. */
  async copyPermissions(name: string, present: Stats): Promise<void> {
    const own = statSync(this.pathOf(name));
    let mode = present.mode & 0o777;
    if (own.uid === present.uid && own.gid === present.gid && mode === (own.mode & 0o777)) return;
    const file = await open(this.pathOf(name), 'r+');
    try {
      // Only root can change the owner. It has to, or the previous owner could lose access to the
      // file.
      if (own.uid !== present.uid) await file.chown(present.uid, -1).catch(() => {});
      if (own.gid !== present.gid) {
        await file.chown(-1, present.gid).catch(() => {
          // This process can't assign that group, so make sure that the group the file ends up with
          // has no permissions.
          mode &= 0o707;
        });
      }
      await file.chmod(mode);
      await file.sync();
    } finally {
      await file.close();
    }
  }

  /** Removes staged files, along with the backups that `keep` made for them. */
  remove(names: Iterable<string>): void {
    for (const name of names) {
      try {
        for (const each of [name, `${name}.old`]) rmSync(this.pathOf(each), { force: true });
      } catch {
        // Ignore the error, which would hide the commit's outcome. Another process removes the
        // leftover files after this one exits.
      }
    }
  }

  async #probe(): Promise<void> {
    const [file, other] = [this.freshName(), this.freshName()];
    const moved = join(this.root, PROBE_PREFIX + other);
    try {
      await this.write(file, 'probe');
      await link(this.pathOf(file), this.pathOf(other));
      await rename(this.pathOf(other), moved);
      // Rename it back to detect an append-only directory, where commits can't be rolled back.
      await rename(moved, this.pathOf(other));
      await this.syncRoot();
      await this.sync();
    } finally {
      this.remove([file, other]);
    }
  }

  /** Returns the files left by processes that have exited. */
  async abandoned(): Promise<readonly string[]> {
    const files = readdirSync(this.#path);
    const hasEnded = new Map([[this.#owner.name, false]]);
    for (const owner of new Set(files.map(ownerOf))) {
      if (hasEnded.has(owner)) continue;
      hasEnded.set(owner, (await probeSocket(this.#path, owner)) !== 'alive');
    }
    return files.filter((name) => hasEnded.get(ownerOf(name)));
  }

  async close(): Promise<void> {
    await this.#owner.close();
  }
}

function isSameFile(staged: string, target: string): boolean {
  const { dev, ino } = lstatSync(staged, { bigint: true });
  const present = lstatSync(target, { bigint: true, throwIfNoEntry: false });
  return present?.ino === ino && present.dev === dev;
}

function ownerOf(file: string): string {
  return file.split('.', 1)[0]!;
}
