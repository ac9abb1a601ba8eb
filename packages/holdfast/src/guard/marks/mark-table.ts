/**
 * A durable key-value table that's shared by processes on the same machine. It's stored in one file
 * (`mark-file.ts`), which a process only changes while holding the directory's lock
 * (`base/node/process-lock.ts`).
 */
import { realpathSync, statSync } from 'node:fs';
import { abortAfter, type Clock } from '../../base/clock.ts';
import { makeDirectory, toPath } from '../../base/node/directories.ts';
import { diskAdvice } from '../../base/node/disk-advice.ts';
import { sharedFileSystem, temporaryFileSystem } from '../../base/node/file-system.ts';
import { ProcessLock } from '../../base/node/process-lock.ts';
import { systemClock } from '../../base/node/system.ts';
import { HoldfastError, type Outcome } from '../../model/errors.ts';
import { MarkFile, UnknownOutcome } from './mark-file.ts';
import type { Change } from './mark-lines.ts';

/** How long a transaction waits for the lock. Other transactions hold it for one sync each. */
const LOCK_MS = 10_000;
/**
 * A placeholder for the timeout error, which would be expensive to create for every transaction.
 */
const TIME_UP = Symbol('time up');
/** Limits how long a batch of updates can block the event loop. */
const BATCH_UPDATES_MAX = 256;

export interface TableReader {
  get(key: string): unknown;
}

export interface TableAccess extends TableReader {
  put(key: string, value: unknown): void;
  remove(key: string): void;
}

export interface TableTransaction extends TableAccess {
  /**
   * Makes the changes so far durable, even if the transaction fails later. If this call fails, so
   * does the transaction.
   */
  store(): Promise<void>;
}

type Update<T = unknown> = (table: TableAccess) => T;

/** Updates that share one transaction. */
interface Batch {
  readonly updates: Update[];
  readonly results: Promise<PromiseSettledResult<unknown>[]>;
}

export class MarkTable {
  /** An absolute path without symbolic links. */
  readonly directory: string;
  /** The directory's device and inode. Its path isn't unique, because of bind mounts. */
  readonly directoryId: string;
  readonly #lock: ProcessLock;
  readonly #file: MarkFile;
  /**
   * True while a transaction in this process is running and has read the file, so no other process
   * can change it.
   */
  #isCurrent = false;
  /** The batch that's waiting for the lock and still accepting updates. */
  #batch: Batch | undefined;
  readonly #closing = new AbortController();
  /** Used to time out the wait for the lock. */
  readonly #clock: Clock;

  private constructor(directory: string, directoryId: string, clock: Clock) {
    this.directory = directory;
    this.directoryId = directoryId;
    this.#clock = clock;
    this.#lock = new ProcessLock(directory);
    this.#file = new MarkFile(directory);
  }

  /**
   * Throws `unsupported` if the directory may be shared between machines, and `storage-failed` if
   * it can't be created.
   */
  static open(place: string | URL, clock: Clock = systemClock): MarkTable {
    let directory: string;
    let directoryId: string;
    try {
      const path = toPath(place);
      makeDirectory(path, 0o700);
      directory = realpathSync(path);
      const { dev, ino } = statSync(directory, { bigint: true });
      directoryId = `${dev}:${ino}`;
    } catch (error) {
      throw notStored(`${place}`, error);
    }
    ensureLocalDisk(directory);
    return new MarkTable(directory, directoryId, clock);
  }

  /**
   * Like `open`, for marks that are stored separately from what they protect. Warns if they're on a
   * temporary file system, because the resource could outlive them.
   */
  static openStandalone(place: string | URL, clock: Clock = systemClock): MarkTable {
    const table = MarkTable.open(place, clock);
    warnIfTemporary(table.directory);
    return table;
  }

  /**
   * Runs `callback` in a transaction that's exclusive across all processes. Everything it reads is
   * durable, and its changes are durable once the promise resolves. If it throws, any changes that
   * haven't been stored are discarded.
   *
   * Throws `unavailable` if another process doesn't release the lock. `signal` only cancels the
   * wait for the lock.
   */
  async transact<T>(
    callback: (table: TableTransaction) => T | Promise<T>,
    signal?: AbortSignal,
  ): Promise<T> {
    this.#ensureOpen();
    await this.#file.readAhead();
    let isLocked = false;
    const waiting = abortAfter(this.#clock, LOCK_MS, TIME_UP, this.#closing.signal, signal);
    try {
      return await this.#lock.run(async () => {
        isLocked = true;
        try {
          return await this.#transactAlone(callback);
        } finally {
          this.#isCurrent = false;
        }
      }, waiting.signal);
    } catch (error) {
      if (error === TIME_UP) throw stillLocked(this.directory, LOCK_MS);
      throw isLocked || error === signal?.reason ? error : notStored(this.directory, error);
    } finally {
      waiting.unlink();
    }
  }

  /**
   * Like `transact`, for a synchronous callback. Concurrent updates run in order and share one
   * sync. If an update throws, only its own changes are discarded.
   */
  async update<T>(callback: Update<T>): Promise<T> {
    this.#ensureOpen();
    if (!this.#batch || this.#batch.updates.length === BATCH_UPDATES_MAX) {
      this.#batch = this.#startBatch();
    }
    const { updates, results } = this.#batch;
    const index = updates.push(callback) - 1;
    const result = (await results)[index]!;
    if (result.status === 'rejected') throw result.reason;
    return result.value as T;
  }

  #startBatch(): Batch {
    const updates: Update[] = [];
    const closeBatch = (): void => {
      if (this.#batch?.updates === updates) this.#batch = undefined;
    };
    const results = this.transact((table) => {
      closeBatch();
      return updates.map((callback) => runUpdate(table, callback));
    });
    return { updates, results: results.finally(closeBatch) };
  }

  /**
   * The size of the live values when this process last read or wrote the file. The file itself is
   * at most about twice that size.
   */
  get sizeBytes(): number {
    return this.#file.sizeBytes;
  }

  /**
   * Calls `look` with the latest durable values. Only takes the lock if another process has
   * written.
   */
  async read<T>(look: (table: TableReader) => T): Promise<T> {
    this.#ensureOpen();
    if (this.#isCurrent || this.#file.isCurrent) return look(this.#file);
    return await this.update(look);
  }

  /** Returns the durable keys. They can be out of date outside a transaction. */
  keys(): Iterable<string> {
    return this.#file.keys();
  }

  /** All durable keys and values. */
  async entries(): Promise<[key: string, value: unknown][]> {
    return await this.transact(() => this.#file.entries());
  }

  /**
   * Waits for the running transaction. Transactions that are still waiting for the lock fail with
   * `closed`.
   */
  async close(): Promise<void> {
    if (this.#closing.signal.aborted) return;
    this.#closing.abort(closed());
    await this.#lock.close();
    this.#file.close();
  }

  async #transactAlone<T>(callback: (table: TableTransaction) => T | Promise<T>): Promise<T> {
    await this.#attempt(() => this.#file.refresh());
    this.#isCurrent = true;
    const changes = new Map<string, Change>();
    let stored = Promise.resolve();
    // Chain the commits so that none runs after a failure. By then `MarkFile` has dropped its
    // values, so another commit would replace the file with only the new changes.
    const store = (): Promise<void> => {
      stored = stored.then(async () => {
        await this.#attempt(() => this.#file.commit([...changes.values()]));
        changes.clear();
      });
      return stored;
    };
    const get = (key: string): unknown => {
      if (!this.#isCurrent) throw notStored(this.directory, new Error('an earlier write failed'));
      return this.#file.get(key);
    };
    const result = await callback({ store, ...collectChanges({ get }, changes) });
    await store();
    return result;
  }

  async #attempt(callback: () => Promise<void>): Promise<void> {
    try {
      await callback();
    } catch (error) {
      this.#isCurrent = false;
      throw notStored(this.directory, error);
    }
  }

  #ensureOpen(): void {
    if (this.#closing.signal.aborted) throw closed();
  }
}

/** Reads from `base` as if the changes had been applied to it. */
function collectChanges(base: TableReader, changes: Map<string, Change>): TableAccess {
  return {
    get: (key) => (changes.has(key) ? changes.get(key)![1] : base.get(key)),
    put: (key, value) => void changes.set(key, [key, value]),
    remove: (key) => void changes.set(key, [key]),
  };
}

function runUpdate(table: TableAccess, callback: Update): PromiseSettledResult<unknown> {
  const changes = new Map<string, Change>();
  try {
    const value = callback(collectChanges(table, changes));
    for (const [key, ...stored] of changes.values()) {
      if (stored.length === 0) table.remove(key);
      else table.put(key, stored[0]);
    }
    return { status: 'fulfilled', value };
  } catch (reason) {
    return { status: 'rejected', reason };
  }
}

function closed(): HoldfastError {
  return new HoldfastError('closed', 'The guard has been closed.');
}

export function stillLocked(directory: string, ms: number): HoldfastError {
  const text = `The high-water marks in ${directory} were locked for ${ms / 1_000} s. Try again. If this keeps happening, either too many processes are using them at once, or one of those processes is paused and needs to be resumed or killed.`;
  return new HoldfastError('unavailable', text);
}

function notStored(directory: string, cause: unknown): HoldfastError {
  if (HoldfastError.is(cause)) return cause;
  const { message, name } = cause as Error;
  if (name === 'ProcessLockError') return new HoldfastError('unavailable', message, { cause });
  const outcome: Outcome = cause instanceof UnknownOutcome ? 'unknown' : 'rejected';
  const text = `Couldn't store the high-water marks in ${directory}: ${diskAdvice(cause)}`;
  return new HoldfastError('storage-failed', text, { cause, outcome });
}

let hasWarned = false;

/**
 * Warns once per process. This isn't an error, because it's fine for tests and for services whose
 * data is also temporary.
 */
function warnIfTemporary(directory: string): void {
  const name = hasWarned ? undefined : temporaryFileSystem(directory);
  if (!name) return;
  hasWarned = true;
  const text = `The high-water marks in ${directory} are on ${name}. If the resource outlives its marks, stale holders can write to it again. Choose a directory that lasts as long as the resource.`;
  process.emitWarning(text, 'HoldfastWarning');
}

function ensureLocalDisk(path: string): void {
  const { shared, doubtful } = sharedFileSystem(path);
  const name = shared ?? doubtful;
  if (!name) return;
  throw new HoldfastError(
    'unsupported',
    `${path} is on ${name}, so processes on other machines could write to it without going through this guard. Use a local disk.`,
  );
}
