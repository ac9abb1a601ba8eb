/**
 * The `memory:` backend, for tests and simulations. Tokens start at 1, and all data is lost when
 * the process exits.
 */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { toHex } from '../base/bytes.ts';
import type { Clock } from '../base/clock.ts';
import { systemClock, systemRandom } from '../base/node/system.ts';
import type { Random } from '../base/random.ts';
import { compareText } from '../base/text.ts';
import type { OptionNames } from '../model/options.ts';
import { newTestBackendId, testBackendIds } from '../test-backend-id.ts';
import type { Backend, PrefixQuery } from './contract.ts';
import { LocalBackend } from './local/backend.ts';
import type { LocalStore, RecordRow, Tables } from './local/tables.ts';

export interface MemoryOptions {
  readonly clock?: Clock | undefined;
  /** @internal */
  readonly random?: Random | undefined;
}

export const URL_OPTIONS: OptionNames<MemoryOptions> = { clock: true, random: true };
/** Yield to the event loop this often. Otherwise, a tight loop of calls would starve renewals. */
const COMMITS_PER_TURN = 256;

/**
 * Opens a test backend under a test runner, and a regular one otherwise. Outside of tests,
 * `memory:` may be a misconfiguration, so guards must reject its tokens as they would for any
 * second backend.
 */
export async function open(_url: string, options?: MemoryOptions): Promise<Backend> {
  const { NODE_ENV, JEST_WORKER_ID, VITEST, NODE_TEST_CONTEXT } = process.env;
  const isTest = NODE_ENV === 'test' || JEST_WORKER_ID || VITEST || NODE_TEST_CONTEXT;
  // Also check `NODE_ENV`, because jest-worker sets `JEST_WORKER_ID` outside of tests too.
  return isTest && NODE_ENV !== 'production'
    ? openTestBackend(options)
    : openMemoryBackend(options);
}

/** Returns an in-memory lock backend for one test. Its grants leave nothing in your database that would affect another backend. */
export function openTestBackend(options?: MemoryOptions): Backend {
  const backendId = newTestBackendId();
  const backend = openOnTables(new MemoryTables(), options, backendId);
  testBackendIds.set(backend.properties, backendId);
  return backend;
}

/** Opens an in-memory backend that guards treat as durable, which the guards' own tests rely on. */
export function openMemoryBackend(options?: MemoryOptions): Backend {
  return openOnTables(new MemoryTables(), options);
}

/** @internal */
export function openOnTables(
  store: MemoryTables,
  { clock = systemClock, random = systemRandom }: MemoryOptions = {},
  backendId: string = toHex(random.bytes(8)),
): Backend {
  const epoch = toHex(random.bytes(8));
  const counters = { backendId, epoch, lastToken: 0, lastSession: 0 };
  const saved = { counters, sessions: [], places: [], ephemeral: [] };
  return new LocalBackend({
    properties: { name: 'memory', allowsPermanentRecords: true },
    store,
    saved,
    clock,
    random,
  });
}

/** Stores only records, because the state machine already keeps everything else in memory. */
export class MemoryTables implements Tables, LocalStore {
  isFull = false;
  /** Sorted by key. */
  readonly #records: RecordRow[] = [];
  #commits = 0;

  async commit<T>(callback: () => T): Promise<T> {
    const result = callback();
    if (++this.#commits % COMMITS_PER_TURN === 0) await nextTurn();
    return result;
  }

  async close(): Promise<void> {}
  saveCounters(): void {}
  saveSession(): void {}
  deleteSession(): void {}
  savePlace(): void {}
  deletePlace(): void {}

  getRecord(key: string): RecordRow | undefined {
    const record = this.#records[this.#indexOf(key)];
    return record?.key === key ? record : undefined;
  }

  listRecords({ prefix, after = '', limit }: PrefixQuery): RecordRow[] {
    const start = Math.max(this.#indexOf(prefix), this.#indexOf(`${after}\0`));
    let end = start;
    while (end - start < limit && this.#records[end]?.key.startsWith(prefix)) end++;
    return this.#records.slice(start, end);
  }

  saveRecord(record: RecordRow): void {
    this.#records.splice(this.#indexOf(record.key), this.getRecord(record.key) ? 1 : 0, record);
  }

  deleteRecord(key: string): void {
    if (this.getRecord(key)) this.#records.splice(this.#indexOf(key), 1);
  }

  /** Returns the index of the first record whose key is greater than or equal to `key`. */
  #indexOf(key: string): number {
    let [low, high] = [0, this.#records.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (compareText(this.#records[middle]!.key, key) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
