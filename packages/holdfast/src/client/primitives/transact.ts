/**
 * Optimistic transactions. While the callback runs, reads are tracked and writes are buffered. The
 * writes are then applied atomically, as long as none of the keys it read has changed. On a
 * conflict, the callback runs again, so it shouldn't have other side effects. A transaction is
 * applied only once, even if a response is lost.
 */

import type { Change, StoredRecord } from '../../backend/contract.ts';
import { abortable } from '../../base/abort.ts';
import { backoff } from '../../base/backoff.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkText } from '../../model/names.ts';
import { checkCallback } from '../../model/options.ts';
import type { Token } from '../../model/token.ts';
import type { ClientContext } from '../context.ts';
import { Grant } from '../grant.ts';
import { hasTimedOut, type WaitOptions, withLimits } from '../limits.ts';
import { write } from '../write.ts';

/**
 * An optimistic transaction with up to 100 reads and writes. Keys are relative to the client's
 * namespace.
 * @beta
 */
export interface Transaction {
  /** Reads a record. All reads in one attempt see a consistent snapshot. */
  get(key: string): Promise<StoredRecord | undefined>;
  put(key: string, value: string): void;
  delete(key: string): void;
  /** Makes the transaction fail with `lock-lost` unless this lock is still held when it commits. */
  require(grant: Grant): void;
  /** The backend's epoch when the records were read. It changes after data loss. @internal */
  readonly epoch: string | undefined;
}

type TransactCallback<T> = (transaction: Transaction) => T | Promise<T>;

export interface Commit<T> {
  readonly result: T;
  /** The version of the records that were written. */
  readonly version: Token;
}

/** How many attempts a call makes before it fails with `conflict`. */
const RUNS_MAX = 1_000;

export function transact<T>(
  context: ClientContext,
  callback: TransactCallback<T>,
  options: WaitOptions = {},
): Promise<T> {
  return withLimits(
    context,
    options,
    async (signal) => (await commit(context, callback, signal)).result,
  );
}

export async function commit<T>(
  context: ClientContext,
  callback: TransactCallback<T>,
  signal: AbortSignal,
): Promise<Commit<T>> {
  checkCallback(callback);
  for (let runs = 1; runs <= RUNS_MAX; runs++) {
    const committed = await new Run(context, signal).attempt(callback);
    if (committed) return committed;
    // Grow the backoff twice as fast as usual, because with many writers, most attempts conflict
    // until they're spread out in time.
    await backoff(context, 2 * runs - 1, undefined, signal).catch((error) => {
      throw hasTimedOut(signal) ? conflictError(runs) : error;
    });
  }
  throw conflictError(RUNS_MAX);
}

class Run implements Transaction {
  epoch: string | undefined;
  readonly #context: ClientContext;
  readonly #signal: AbortSignal;
  readonly #wanted = new Set<string>();
  readonly #reads = new Map<string, StoredRecord | undefined>();
  readonly #changes = new Map<string, Change>();
  readonly #grants: Grant[] = [];
  #lastRead: Promise<void> = Promise.resolve();
  #openGets = 0;
  #hasConflict = false;
  #hasEnded = false;

  constructor(context: ClientContext, signal: AbortSignal) {
    this.#context = context;
    this.#signal = signal;
  }

  /** Returns `undefined` after a conflict. */
  async attempt<T>(callback: TransactCallback<T>): Promise<Commit<T> | undefined> {
    let result: T;
    try {
      result = await abortable((async () => callback(this))(), this.#signal);
    } catch (error) {
      if (this.#hasConflict) return undefined;
      if (!hasTimedOut(this.#signal) || this.#openGets > 0) throw error;
      throw new HoldfastError('deadline-exceeded', "The transaction's callback took too long.");
    } finally {
      this.#hasEnded = true;
    }
    const version = this.#hasConflict ? undefined : await this.#commit();
    return version === undefined ? undefined : { result, version };
  }

  async get(given: string): Promise<StoredRecord | undefined> {
    const key = this.#fullKey(given);
    const change = this.#changes.get(key);
    this.#wanted.add(key);
    this.#lastRead = this.#lastRead.then(() => this.#readWanted());
    this.#openGets++;
    await this.#lastRead.finally(() => this.#openGets--);
    const stored = this.#reads.get(key);
    const value = change ? change.value : stored?.value;
    return typeof value === 'string'
      ? { key: given, value, version: stored?.version ?? 0 }
      : undefined;
  }

  put(key: string, value: string): void {
    this.#change(key, { value: checkText(value, 'value') });
  }

  delete(key: string): void {
    this.#change(key, { value: null });
  }

  require(grant: Grant): void {
    if (this.#hasEnded) throw endedError();
    if (!(grant instanceof Grant))
      throw invalidArgument('require: expected a grant. For a scheduled run, pass `run.grant`.');
    this.#grants.push(grant);
  }

  #change(given: string, change: Omit<Change, 'key'>): void {
    const key = this.#fullKey(given);
    this.#changes.set(key, { key, ...change });
  }

  #fullKey(key: string): string {
    if (this.#hasEnded) throw endedError();
    return this.#context.namespace + checkKey(key);
  }

  /**
   * Rereads the earlier keys along with the new ones, so that the callback never sees an
   * inconsistent state.
   */
  async #readWanted(): Promise<void> {
    if (this.#reads.size === this.#wanted.size) return;
    const exactly = [...this.#wanted];
    const { epoch, items } = await this.#context.reader.records({ exactly }, this.#signal);
    const found = new Map(items.map((record) => [record.key, record]));
    this.epoch ??= epoch;
    this.#hasConflict =
      epoch !== this.epoch ||
      [...this.#reads].some(([key, read]) => read?.version !== found.get(key)?.version);
    if (this.#hasConflict)
      throw new HoldfastError(
        'conflict',
        'A key changed after it was read, so the transaction will be retried.',
      );
    for (const key of exactly) this.#reads.set(key, found.get(key));
  }

  async #commit(): Promise<Token | undefined> {
    // A read wasn't awaited, so any writes that depend on it would be missing.
    if (this.#openGets > 0) throw endedError();
    for (const grant of this.#grants) grant.ensureHeld();
    const holds = this.#grants.flatMap(({ lockRequest }) => lockRequest.holds);
    const expect = [...this.#reads].map(([key, read]) => ({ key, version: read?.version ?? 0 }));
    const changes = [...this.#changes.values()];
    // Even a read-only transaction commits. That orders it after this client's earlier writes,
    // including abandoned ones.
    if (holds.length + expect.length + changes.length === 0) return 0;
    const request = { expect, holds, changes, epoch: this.epoch };
    const response = await write(this.#context, request, this.#signal);
    if (response.type === 'not-held')
      throw new HoldfastError(
        'lock-lost',
        'A lock that the transaction requires is no longer held.',
      );
    return response.type === 'written' ? response.version : undefined;
  }
}

/** Throws `invalid-argument` if the key is empty or can't be stored. */
export function checkKey(key: string): string {
  if (checkText(key, 'key') !== '') return key;
  throw invalidArgument('key: expected at least one character');
}

function conflictError(runs: number): HoldfastError {
  return new HoldfastError(
    'conflict',
    `The transaction gave up after ${runs} attempts, because other writers changed the keys every time.`,
  );
}

function endedError(): HoldfastError {
  return new HoldfastError(
    'closed',
    'The transaction is already finished. Await each of its calls before the callback returns.',
  );
}
