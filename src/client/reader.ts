/** The reads of a client. They are repeated until they are answered. Names and keys include the namespace. */
import { SharedReads } from '../base/shared-reads.ts';
import {
  type Claim,
  type Engine,
  LIMITS,
  type Page,
  type Query,
  type Queue,
  type RecordUpdate,
  type StoredRecord,
} from '../engine/contract.ts';
import { ConcurrencyLimit } from '../model/concurrency-limit.ts';
import { HoldfastError } from '../model/errors.ts';
import { ANSWER_MS_MAX, type Requests } from './session/requests.ts';

/** More would time out in the queues of the engine, and their retries would keep those full. */
const READS_MAX = 256;
const PAGE_RECORDS = 1_000;

export class Reader {
  readonly #engine: Engine;
  readonly #requests: Requests;
  readonly #limit = new ConcurrencyLimit(READS_MAX);
  readonly #glances = new SharedReads<Page<Queue>>();

  constructor(engine: Engine, requests: Requests) {
    this.#engine = engine;
    this.#requests = requests;
  }

  async queue(name: string, signal: AbortSignal): Promise<Queue> {
    const { items } = await this.#read(
      (limit) => this.#engine.queues({ exactly: [name] }, limit),
      signal,
    );
    return items[0] ?? { name, holders: [], waiters: [] };
  }

  /** Reads queues for a message: once, and without an error. Thousands of waiters may ask at once, so they share reads. */
  async glanceAt(
    names: readonly string[],
    closed: AbortSignal,
  ): Promise<readonly Queue[] | undefined> {
    const read = () =>
      this.#requests.once(
        (limit) => this.#engine.queues({ exactly: names }, limit),
        ANSWER_MS_MAX,
        closed,
      );
    return (await this.#glances.get(names.join('\0'), read).catch(() => undefined))?.items;
  }

  async records(query: Query, signal: AbortSignal): Promise<Page<StoredRecord>> {
    if ('exactly' in query) checkKeys(query.exactly);
    return await this.#read((limit) => this.#engine.records(query, limit), signal);
  }

  async record(key: string, signal: AbortSignal): Promise<StoredRecord | undefined> {
    return (await this.records({ exactly: [key] }, signal)).items[0];
  }

  /** All records with a prefix. More than a page of them is not one snapshot. */
  async list(prefix: string, signal: AbortSignal): Promise<StoredRecord[]> {
    const all: StoredRecord[] = [];
    for (;;) {
      const { items, hasMore } = await this.records(
        { prefix, after: all.at(-1)?.key, limit: PAGE_RECORDS },
        signal,
      );
      all.push(...items);
      if (!hasMore) return all;
    }
  }

  /** Streams end only with an error, which may be the reason of `signal`. */
  followHolders(name: string, signal: AbortSignal): AsyncIterable<readonly Claim[]> {
    return this.#requests.follow((limit) => this.#engine.followHolders(name, limit), signal);
  }

  followRecords(prefix: string, signal: AbortSignal): AsyncIterable<RecordUpdate> {
    return this.#requests.follow((limit) => this.#engine.followRecords(prefix, limit), signal);
  }

  #read<T>(send: (signal: AbortSignal) => Promise<T>, signal: AbortSignal): Promise<T> {
    return this.#limit.run(() => this.#requests.retry(send, signal), signal);
  }
}

/** Checks the keys of one request. Errors: `request-too-large`. */
export function checkKeys(keys: readonly string[]): void {
  if (keys.length > LIMITS.items) {
    const text = `a transaction has at most ${LIMITS.items} reads and writes, and a required lock counts as two: split it`;
    throw new HoldfastError('request-too-large', text);
  }
  if (keys.some((key) => Buffer.byteLength(key) > LIMITS.keyBytes)) {
    throw new HoldfastError('request-too-large', `a key has at most ${LIMITS.keyBytes} bytes`);
  }
}
