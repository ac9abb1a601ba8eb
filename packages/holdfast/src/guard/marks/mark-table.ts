/**
 * A durable table of keys and values that the processes of one machine share. It is stored in a file
 * (`mark-file.ts`), which changes only under the lock of its directory (`base/node/process-lock.ts`).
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

/** How long a transaction waits for the lock, which other transactions hold for one sync each. */
const LOCK_MS = 10_000;
/** Stands for the error, which would be expensive to create for each transaction. */
const TIME_UP = Symbol('time up');
/** Limits the time for which a batch of updates occupies the event loop. */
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
   * Makes the changes so far durable. They remain even if the transaction fails later. If this call fails, the
   * transaction fails, too.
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
  /** Device and inode of the directory. With a bind mount, it has several paths. */
  readonly directoryId: string;
  readonly #lock: ProcessLock;
  readonly #file: MarkFile;
  /** Whether a transaction of this process runs and has read the file. Then no other process can change it. */
  #isCurrent = false;
  /** The batch that waits for the lock, and still takes updates. */
  #batch: Batch | undefined;
  readonly #closing = new AbortController();
  /** Limits the wait for the lock. */
  readonly #clock: Clock;

  private constructor(directory: string, directoryId: string, clock: Clock) {
    this.directory = directory;
    this.directoryId = directoryId;
    this.#clock = clock;
    this.#lock = new ProcessLock(directory);
    this.#file = new MarkFile(directory);
  }

  /** Errors: `unsupported`, `storage-failed`. */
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
   * For marks that are kept apart from what they protect. Warns if they are on a temporary file system, where the
   * resource may outlive them. Errors: those of `open`.
   */
  static openStandalone(place: string | URL, clock: Clock = systemClock): MarkTable {
    const table = MarkTable.open(place, clock);
    warnIfTemporary(table.directory);
    return table;
  }

  /**
   * Runs `callback` while no other transaction of any process runs. All values that it reads are durable. Its
   * changes are durable when the promise resolves. If it throws, changes that are not stored yet are dropped. Errors: those
   * of `callback`; `unavailable` if another process does not release the lock. `signal` ends only the wait.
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
   * Like `transact`, for synchronous work. Concurrent updates run in their order and share one sync. If one throws,
   * only its own changes are dropped.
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
   * The size of the present values when this process last read or wrote the file. The file is at most about twice as
   * large.
   */
  get sizeBytes(): number {
    return this.#file.sizeBytes;
  }

  /** Calls `look` with the newest durable values. It takes the lock only if another process has written. */
  async read<T>(look: (table: TableReader) => T): Promise<T> {
    this.#ensureOpen();
    if (this.#isCurrent || this.#file.isCurrent) return look(this.#file);
    return await this.update(look);
  }

  /** The durable keys. They are current only within a transaction. */
  keys(): Iterable<string> {
    return this.#file.keys();
  }

  /** All durable keys and values. */
  async entries(): Promise<[key: string, value: unknown][]> {
    return await this.transact(() => this.#file.entries());
  }

  /** Waits for the running transaction. Those that wait for the lock fail with `closed`. */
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
    // After a failure, `MarkFile` has dropped its values. Another commit would replace the file with only the changes.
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
  return new HoldfastError('closed', 'the guard has been closed');
}

export function stillLocked(directory: string, ms: number): HoldfastError {
  const text = `the marks in ${directory} were locked for ${ms / 1_000} s: try again. If that does not help, more processes use them at once than this machine can serve, or one of them is paused: continue or end it`;
  return new HoldfastError('unavailable', text);
}

function notStored(directory: string, cause: unknown): HoldfastError {
  if (HoldfastError.is(cause)) return cause;
  const { message, name } = cause as Error;
  if (name === 'ProcessLockError') return new HoldfastError('unavailable', message, { cause });
  const outcome: Outcome = cause instanceof UnknownOutcome ? 'unknown' : 'rejected';
  const text = `the marks in ${directory} could not be stored: ${diskAdvice(cause)}`;
  return new HoldfastError('storage-failed', text, { cause, outcome });
}

let hasWarned = false;

/** Warns once per process. It is no error: tests, and services whose data is temporary too, may keep marks there. */
function warnIfTemporary(directory: string): void {
  const name = hasWarned ? undefined : temporaryFileSystem(directory);
  if (!name) return;
  hasWarned = true;
  const text = `the marks in ${directory} are on ${name}. If what they protect remains, stale holders can change it then: choose a directory that lasts as long`;
  process.emitWarning(text, 'HoldfastWarning');
}

function ensureLocalDisk(path: string): void {
  const { shared, doubtful } = sharedFileSystem(path);
  const name = shared ?? doubtful;
  if (!name) return;
  throw new HoldfastError(
    'unsupported',
    `${path} is on ${name}, where processes of other machines may write without this guard: use a local disk`,
  );
}
