/**
 * SQLite's default lock backend: a directory next to the database file, or memory if there's no
 * file. The database follows whichever directory is there, so it's fine to lose one (ADR 257).
 */
import { existsSync, realpathSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import type { Backend, Properties, Status } from '../../backend/contract.ts';
import { openBackend } from '../../backend/open.ts';
import { inBackground, sleep, waitAtMost } from '../../base/clock.ts';
import { realClock } from '../../base/node/system.ts';
import { serverlessError } from '../../client/serverless.ts';
import { backendClosed, HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import { adapterError } from '../adapter/connection.ts';
import type { DefaultBackend } from '../database.ts';
import type { Pin } from '../dialect.ts';
import { missingLocksError } from '../errors.ts';
import { WAIT_MS } from '../transaction.ts';
import { isBusy } from './connection.ts';
import { lockDirectoryOf } from './lock-directory.ts';
import type { OwnConnection } from './own-connection.ts';
import { findHighestToken, leaveDefault, pinDefault, readPin, type StoredPin } from './pin.ts';
import { lockedFileError, POLL_MS } from './store.ts';

/**
 * How long the first lock waits for the directory to be pinned. After that, pinning continues in the background,
 * because a frozen process may have the file locked.
 */
const PINNING_WAIT_MS = 500;
const IN_MEMORY: Properties = { name: 'memory', allowsPermanentRecords: true };
const IN_DIRECTORY: Properties = {
  name: 'directory',
  // A counter would silently start over in a new directory.
  allowsPermanentRecords: false,
  permanentRecordsProblem:
    "SQLite's default lock directory is replaced with an empty one if it's lost. Keep this data in your database, or pass a directory that you back up as `locks`.",
};
const NOT_WRITABLE: readonly unknown[] = ['EACCES', 'EPERM', 'EROFS'];

export class DefaultLocks implements DefaultBackend {
  readonly properties: Properties;
  /** A frozen leader may have the file locked, and it's only replaced once the directory is open. */
  readonly pinWaitMs = 100;
  /** While this is true, the database might still reject the backend's tokens. */
  isPinning = false;
  readonly #connection: OwnConnection;
  readonly #directory: string | undefined;
  readonly #isServerless: boolean;
  readonly #closing = new AbortController();
  #hasOpened = false;

  constructor(connection: OwnConnection, isServerless: boolean) {
    const file = connection.findFile();
    this.properties = file ? IN_DIRECTORY : IN_MEMORY;
    this.#connection = connection;
    this.#directory = file && lockDirectoryOf(file);
    this.#isServerless = isServerless;
  }

  get exists(): boolean {
    return this.#directory ? existsSync(this.#directory) : this.#hasOpened;
  }

  async open(options: Readonly<Record<string, unknown>>): Promise<Backend> {
    const backend = await this.#openBackend(options);
    this.#hasOpened = true;
    this.isPinning = true;
    const pinning = this.#pin(backend).finally(() => {
      this.isPinning = false;
    });
    try {
      // It's safe to ignore a failure after the wait, because the guard then rejects our tokens.
      await waitAtMost(realClock, PINNING_WAIT_MS, pinning);
      return backend;
    } catch (error) {
      await backend.close();
      throw error;
    }
  }

  async findPin(signal?: AbortSignal): Promise<Pin | undefined> {
    const { backendId, defaultLocks } = await this.#whenFree(readPin, { signal });
    if (backendId === undefined) return undefined;
    if (defaultLocks) return { backendId, isDefault: defaultLocks === 'in-use' };
    return { backendId, isDefault: this.exists ? undefined : false };
  }

  /**
   * Call this once the database has accepted the backend in the `locks` option. If that's a copy of
   * the default directory, no process may use the original or replace it from now on.
   */
  async noteLocksOption(backendId: string, { directory }: Properties): Promise<void> {
    if (directory && existsSync(directory) && realpathSync(directory) === this.#directory) return;
    await this.#whenFree((connection) =>
      connection.commit(() => leaveDefault(connection, backendId)),
    );
  }

  close(): void {
    this.#closing.abort(backendClosed());
  }

  async #openBackend(options: Readonly<Record<string, unknown>>): Promise<Backend> {
    const directory = this.#directory;
    if (!directory) return (await import('../../backend/memory.ts')).openMemoryBackend(options);
    if (this.#isServerless)
      throw serverlessError(
        "SQLite's lock directory",
        'each instance has its own file system, so set `locks` to PostgreSQL or Redis',
      );
    try {
      const backend = await openBackend(directory, options);
      return Object.assign(backend, { properties: { ...backend.properties, ...IN_DIRECTORY } });
    } catch (cause) {
      if (this.exists || !NOT_WRITABLE.includes(Object(cause).cause?.code)) throw cause;
      const text = `Can't create the lock directory ${directory}. Make the database's folder writable, or pass another directory as \`locks\`.`;
      throw new HoldfastError('storage-failed', text, { cause });
    }
  }

  /** Pins the backend, after advancing its tokens past every mark if necessary. */
  async #pin(backend: Backend): Promise<void> {
    const limits = { isInBackground: true };
    for (;;) {
      const old = await this.#whenFree(readPin, limits);
      // Ask after reading the pin. The request fails if our directory is gone, so we can never take
      // the pin from the directory that replaced it.
      const status = await backend.status();
      if (old.backendId === status.backendId && old.defaultLocks === 'in-use') return;
      ensureMayPin(old, status);
      const above = await this.#whenFree((connection) => tryPin(connection, old, status), limits);
      if (above) await backend.beginEpoch({ after: status.epoch, above });
    }
  }

  /**
   * Runs a synchronous step once the file is unlocked, in between guarded transactions. In the
   * background, it waits until the guard closes, and doesn't keep the process alive.
   */
  async #whenFree<T>(
    step: (connection: OwnConnection) => T,
    { signal, isInBackground }: { signal?: AbortSignal | undefined; isInBackground?: boolean } = {},
  ): Promise<T> {
    const connection = this.#connection;
    const untilMs = isInBackground ? Infinity : realClock.now() + WAIT_MS;
    do {
      await connection.pace.waitForTurn();
      this.#closing.signal.throwIfAborted();
      signal?.throwIfAborted();
      try {
        if (!connection.isInTransaction) return step(connection);
      } catch (error) {
        if (!isBusy(error)) throw adapterError('sqlite', error);
      }
      await sleep(isInBackground ? inBackground(realClock) : realClock, POLL_MS);
    } while (realClock.now() < untilMs);
    throw lockedFileError();
  }
}

/** Throws `backend-mismatch` if the database uses a backend from some process's `locks` option. */
function ensureMayPin({ backendId, defaultLocks }: StoredPin, status: Status): void {
  if (backendId === undefined || defaultLocks === 'in-use') return;
  if (defaultLocks === 'left' || backendId !== status.backendId) throw missingLocksError(backendId);
}

/**
 * Pins the backend, unless another process has changed the pin since `old` was read. If a mark is
 * ahead of the backend's tokens, it returns that mark's token instead of pinning.
 */
function tryPin(connection: OwnConnection, old: StoredPin, status: Status): Token | undefined {
  return connection.commit(() => {
    if (!isDeepStrictEqual(readPin(connection), old)) return undefined;
    const highest = old.backendId === status.backendId ? 0 : findHighestToken(connection);
    if (highest > status.lastToken) return highest;
    pinDefault(connection, status.backendId!);
    return undefined;
  });
}
