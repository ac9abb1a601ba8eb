/**
 * A key-value store in a single file, cached in memory. Each transaction appends a line and syncs
 * it. When more than half of the file is obsolete, it's compacted into a new file.
 *
 * Callers must hold the directory's lock for every method except `isCurrent`, `get`, and
 * `readAhead`. A writer only continues after a successful sync, so every line but the last is
 * durable. The last line can be lost even though it's readable, because after a failed sync the
 * kernel marks the pages as clean without writing them. That's why a process rewrites and syncs the
 * last line before it relies on anything that another process wrote.
 */
import {
  closeSync,
  fdatasync,
  fstatSync,
  fsync,
  ftruncateSync,
  openSync,
  read,
  renameSync,
  rmSync,
  statSync,
  write,
  writeSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { toHex } from '../../base/bytes.ts';
import { syncDirectory } from '../../base/node/directories.ts';
import { systemRandom } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import {
  type Change,
  checkFirstLine,
  corrupt,
  decodeLine,
  encodeLine,
  FIRST_LINE,
} from './mark-lines.ts';
import { beginReplacement, finishReplacement } from './replace-file.ts';

const IS_WINDOWS = process.platform === 'win32';
const NAME = 'marks';
const CHUNK_BYTES = 1 << 18;
/** The file is compacted once it's larger than twice its live data plus this many bytes. */
const SPARE_BYTES = 1 << 16;

const readAsync = promisify(read);
const writeAsync = promisify(write);
const fdatasyncAsync = promisify(fdatasync);
const fsyncAsync = promisify(fsync);

interface OpenFile {
  readonly fd: number;
  readonly ino: bigint;
  /** The offset of the last line. */
  last: number;
  /** The offset after the last line. */
  end: number;
  /** Whether the file's directory entry is durable. */
  isNamed: boolean;
  /** Whether the last line is durable. */
  isSynced: boolean;
}

interface Stored {
  readonly value: unknown;
  /** How long a line containing only this value would be. */
  readonly sizeBytes: number;
}

/**
 * The key for a random ID that's created with the file and survives compaction. If the ID changes,
 * the file was deleted and recreated.
 */
const HISTORY = 'history';

/** Thrown when the changes may or may not have been stored. */
export class UnknownOutcome extends Error {}

export class MarkFile {
  readonly #path: string;
  #values = new Map<string, Stored>();
  #sizeBytes = 0;
  #file: OpenFile | undefined;
  /**
   * The file that another process replaced `#file` with. `readAhead` loads it, and `refresh`
   * switches to it.
   */
  #next: Promise<MarkFile | undefined> | undefined;
  /** The corruption that we found. We keep it, because a second read might not reveal it again. */
  #damage: HoldfastError | undefined;

  constructor(directory: string) {
    this.#path = join(directory, NAME);
  }

  get(key: string): unknown {
    return this.#values.get(key)?.value;
  }

  keys(): Iterable<string> {
    return this.#values.keys();
  }

  entries(): [key: string, value: unknown][] {
    return [...this.#values].map(([key, { value }]) => [key, value]);
  }

  /** The size of the live values, not counting obsolete lines. */
  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /**
   * True if no process has written since the last `refresh` or `commit`, which also means that all
   * values are durable.
   */
  get isCurrent(): boolean {
    if (this.#damage || this.#file?.isSynced === false) return false;
    const now = statSync(this.#path, { bigint: true, throwIfNoEntry: false });
    // On Windows, a missing file isn't proof of an empty store, because it may be mid-replacement.
    if (!this.#file) return now === undefined && !IS_WINDOWS;
    return now?.ino === this.#file.ino && now.size === BigInt(this.#file.end);
  }

  /**
   * Preloads the complete lines of a file that this process hasn't opened yet. This doesn't need
   * the lock, so it doesn't hold up other processes.
   */
  async readAhead(): Promise<void> {
    const now = statSync(this.#path, { bigint: true, throwIfNoEntry: false });
    if (!now || now.ino === this.#file?.ino || this.#damage) return;
    this.#next ??= readWhole(dirname(this.#path));
    await this.#next;
  }

  /**
   * Reads the lines that other processes have written, and makes them durable. Can throw `corrupt`,
   * `unsupported`, or a file system error.
   */
  async refresh(): Promise<void> {
    if (this.#damage) throw this.#damage;
    if (this.isCurrent) return;
    const history = this.get(HISTORY);
    try {
      if (IS_WINDOWS) await finishReplacement(this.#path);
      const file = await this.#open();
      if (!file) return;
      file.isSynced = false;
      if (!file.isNamed) await syncDirectory(dirname(this.#path));
      file.isNamed = true;
      await this.#readLines(file);
      if (history !== undefined && this.get(HISTORY) !== history)
        throw corrupt('the file was deleted and recreated while it was in use');
      dropIncompleteLine(file);
      await rewriteLastLine(file);
      file.isSynced = true;
    } catch (error) {
      if (HoldfastError.is(error, 'corrupt')) this.#damage = error;
      this.close();
      throw error;
    }
  }

  /**
   * Stores the changes durably. Throws `UnknownOutcome` if they may have been stored. Any other
   * error means that they weren't. After an error, the next `refresh` rereads the whole file, or
   * fails if it's corrupt.
   */
  async commit(wanted: readonly Change[]): Promise<void> {
    if (wanted.length === 0) return;
    const file = this.#file;
    const changes = file ? wanted : [newHistory(), ...wanted];
    const line = encodeLine(changes);
    try {
      if (!file || file.end > SPARE_BYTES + 2 * this.#sizeBytes) await this.#rewrite(line);
      else await append(file, line);
      this.#apply(changes, line.length);
    } catch (error) {
      if (HoldfastError.is(error, 'corrupt')) this.#damage = error;
      this.close();
      throw error;
    }
  }

  #dropNext(): void {
    void this.#next?.then((next) => next?.close());
    this.#next = undefined;
  }

  close(): void {
    this.#dropNext();
    if (this.#file) closeSync(this.#file.fd);
    this.#file = undefined;
    this.#values = new Map();
    this.#sizeBytes = 0;
  }

  /** Reopens the file if another process has replaced it. */
  async #open(): Promise<OpenFile | undefined> {
    const now = statSync(this.#path, { bigint: true, throwIfNoEntry: false });
    if (this.#file && now?.ino === this.#file.ino) {
      this.#dropNext();
      return this.#file;
    }
    if (this.#file && !now) throw corrupt('the file was deleted while it was in use');
    const next = await this.#next;
    this.#next = undefined;
    this.close();
    if (!now) return undefined;
    if (next && next.#file!.ino === now.ino) {
      this.#values = next.#values;
      this.#sizeBytes = next.#sizeBytes;
      this.#file = next.#file;
      return this.#file;
    }
    next?.close();
    const fd = openSync(this.#path, 'r+');
    const { ino } = fstatSync(fd, { bigint: true });
    this.#file = { fd, ino, last: 0, end: 0, isNamed: false, isSynced: false };
    return this.#file;
  }

  /** Loads the file on behalf of `readAhead`. */
  async readLines(): Promise<void> {
    await this.#readLines((await this.#open())!);
  }

  /** Reads in chunks to avoid blocking the event loop. */
  async #readLines(file: OpenFile): Promise<void> {
    const { size } = fstatSync(file.fd);
    if (size < file.end) throw corrupt('the file was truncated');
    if (size === 0) throw corrupt('the file is empty');
    let rest: Buffer = Buffer.alloc(0);
    for (let at = file.end; at < size;) {
      const chunk = Buffer.alloc(Math.min(CHUNK_BYTES, size - at));
      const { bytesRead } = await readAsync(file.fd, chunk, 0, chunk.length, at);
      if (bytesRead === 0) throw corrupt('the file was truncated');
      at += bytesRead;
      rest = Buffer.concat([rest, chunk.subarray(0, bytesRead)]);
      rest = rest.subarray(this.#applyLines(file, rest, at === size));
    }
  }

  /** Applies the complete lines of `bytes`, and returns their length. */
  #applyLines(file: OpenFile, bytes: Buffer, isEnd: boolean): number {
    let from = 0;
    if (file.end === 0) {
      from = bytes.indexOf('\n') + 1;
      checkFirstLine(bytes.toString('utf8', 0, from));
      file.end = from;
    }
    const whole = isEnd ? bytes.length : bytes.lastIndexOf('\n') + 1;
    while (from < whole) {
      const line = decodeLine(bytes, from);
      if (!line) break;
      this.#apply(line.changes, line.next - from);
      file.last = file.end;
      file.end += line.next - from;
      from = line.next;
    }
    return from;
  }

  #apply(changes: readonly Change[], lineBytes: number): void {
    for (const change of changes) {
      const [key, ...value] = change;
      this.#sizeBytes -= this.#values.get(key)?.sizeBytes ?? 0;
      if (value.length === 0) {
        this.#values.delete(key);
        continue;
      }
      const sizeBytes = changes.length === 1 ? lineBytes : encodeLine([change]).length;
      this.#values.set(key, { value: value[0], sizeBytes });
      this.#sizeBytes += sizeBytes;
    }
  }

  /**
   * Compacts the file. The new one has a line for each key, followed by `last` with the new
   * changes.
   */
  async #rewrite(last: Buffer): Promise<void> {
    const draft = `${this.#path}.new`;
    const fd = openSync(draft, 'w+', 0o600);
    try {
      for (const chunk of encodeAll(this.#values)) await writeAll(fd, chunk);
      await writeAll(fd, last);
      await fsyncAsync(fd);
      if (IS_WINDOWS) await beginReplacement(draft, this.#path);
      else renameSync(draft, this.#path);
    } catch (error) {
      closeSync(fd);
      rmSync(draft, { force: true });
      throw error;
    }
    if (this.#file) closeSync(this.#file.fd);
    const { ino, size } = fstatSync(fd, { bigint: true });
    const end = Number(size);
    this.#file = { fd, ino, last: end - last.length, end, isNamed: true, isSynced: true };
    if (IS_WINDOWS) await withUnknownOutcome(() => finishReplacement(this.#path));
    await withUnknownOutcome(() => syncDirectory(dirname(this.#path)));
  }
}

/**
 * Returns `undefined` on any error. `refresh` then reads the file itself and reports the problem.
 */
async function readWhole(directory: string): Promise<MarkFile | undefined> {
  const file = new MarkFile(directory);
  try {
    await file.readLines();
    return file;
  } catch {
    file.close();
    return undefined;
  }
}

function newHistory(): Change {
  return [HISTORY, toHex(systemRandom.bytes(8))];
}

async function append(file: OpenFile, line: Buffer): Promise<void> {
  const { nlink, size } = fstatSync(file.fd);
  if (nlink === 0) throw corrupt('the file was deleted while it was in use');
  if (size < file.end) throw corrupt('the file was truncated');
  dropIncompleteLine(file, size);
  // A failed write has no effect, because readers ignore an incomplete line.
  writeAt(file.fd, line, file.end);
  await withUnknownOutcome(() => fdatasyncAsync(file.fd));
  file.last = file.end;
  file.end += line.length;
}

/** Makes the last line durable. Its pages can look clean even though they were never written. */
async function rewriteLastLine({ fd, last, end }: OpenFile): Promise<void> {
  const line = Buffer.alloc(end - last);
  await readAsync(fd, line, 0, line.length, last);
  writeAt(fd, line, last);
  await fdatasyncAsync(fd);
}

async function withUnknownOutcome(sync: () => unknown): Promise<void> {
  try {
    await sync();
  } catch (cause) {
    throw new UnknownOutcome((cause as Error).message, { cause });
  }
}

function* encodeAll(values: ReadonlyMap<string, Stored>): Generator<Buffer> {
  let lines: Buffer[] = [Buffer.from(FIRST_LINE)];
  let bytes = 0;
  for (const [key, { value }] of values) {
    const line = encodeLine([[key, value]]);
    lines.push(line);
    bytes += line.length;
    if (bytes < CHUNK_BYTES) continue;
    yield Buffer.concat(lines);
    lines = [];
    bytes = 0;
  }
  yield Buffer.concat(lines);
}

async function writeAll(fd: number, bytes: Uint8Array): Promise<void> {
  for (let written = 0; written < bytes.length;) {
    const { bytesWritten } = await writeAsync(fd, bytes, written, bytes.length - written, null);
    written += bytesWritten;
  }
}

function writeAt(fd: number, bytes: Buffer, at: number): void {
  for (let written = 0; written < bytes.length;) {
    written += writeSync(fd, bytes, written, bytes.length - written, at + written);
  }
}

/** A crash may have left an incomplete last line. Until it is removed, `isCurrent` is false. */
function dropIncompleteLine({ fd, end }: OpenFile, size = fstatSync(fd).size): void {
  if (size > end) ftruncateSync(fd, end);
}
