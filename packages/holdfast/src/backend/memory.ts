/** The backend of `memory:`, for tests and simulations. Its tokens count from 1, and its data ends with the process. */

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
/** A loop of calls must let timers run, or its session would never be renewed. */
const COMMITS_PER_TURN = 256;

/** Outside a test runner, `memory:` may be a mistake in the settings, which guards must refuse like any second backend. */
export async function open(_url: string, options?: MemoryOptions): Promise<Backend> {
  const { NODE_ENV, JEST_WORKER_ID, VITEST, NODE_TEST_CONTEXT } = process.env;
  const isTest = NODE_ENV === 'test' || JEST_WORKER_ID || VITEST || NODE_TEST_CONTEXT;
  // The package jest-worker also sets its variable in programs that are not tests.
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

/** Guards treat this backend like a durable one, which the tests of guards need. */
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

/** Keeps only the records. The machine has everything else in memory already. */
export class MemoryTables implements Tables, LocalStore {
  isFull = false;
  /** In the order of their keys. */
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

  /** The index of the first record whose key is not below `key`. */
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
