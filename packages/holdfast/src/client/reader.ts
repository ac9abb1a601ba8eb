/** Reads from the backend, retrying until it responds. Names and keys include the namespace. */

import {
  type Backend,
  LIMITS,
  type LockRequest,
  type Page,
  type Query,
  type Queue,
  type RecordUpdate,
  type StoredRecord,
} from '../backend/contract.ts';
import { readPages } from '../backend/pages.ts';
import { abortable } from '../base/abort.ts';
import { SharedCalls } from '../base/shared-calls.ts';
import { SharedReads } from '../base/shared-reads.ts';
import { ConcurrencyLimit } from '../model/concurrency-limit.ts';
import { HoldfastError } from '../model/errors.ts';
import type { BackgroundReleases } from './background-releases.ts';
import { RESPONSE_MS_MAX, type Requests } from './session/requests.ts';

/**
 * Any more concurrent reads would time out in the backend's queues, and their retries would keep
 * the queues full.
 */
const READS_MAX = 256;

export class Reader {
  readonly #backend: Backend;
  readonly #requests: Requests;
  readonly #releases: BackgroundReleases | undefined;
  readonly #limit = new ConcurrencyLimit(READS_MAX);
  readonly #glances = new SharedReads<Page<Queue>>();
  readonly #waits = new SharedCalls<void>();

  constructor(backend: Backend, requests: Requests, releases: BackgroundReleases | undefined) {
    this.#backend = backend;
    this.#requests = requests;
    this.#releases = releases;
  }

  async queue(name: string, signal: AbortSignal): Promise<Queue> {
    const releases = this.#releases?.findAhead([name]);
    if (releases) await abortable(releases, signal);
    const { items } = await this.#read(
      (attempt) => this.#backend.queues({ exactly: [name] }, attempt),
      signal,
    );
    return items[0] ?? { name, holders: [], waiters: [] };
  }

  /**
   * Makes a best-effort read of the queues for use in a message, without retrying or throwing.
   * Thousands of waiters may ask at once, so they share reads.
   */
  async glanceAt(
    names: readonly string[],
    closed: AbortSignal,
    needsWaiters = true,
  ): Promise<readonly Queue[] | undefined> {
    const read = () =>
      this.#requests.once(
        (attempt) => this.#backend.queues({ exactly: names, needsWaiters }, attempt),
        RESPONSE_MS_MAX,
        closed,
      );
    return (
      await this.#glances.get([needsWaiters, ...names].join('\0'), read).catch(() => undefined)
    )?.items;
  }

  async records(query: Query, signal: AbortSignal): Promise<Page<StoredRecord>> {
    if ('exactly' in query) checkRequestSize(query.exactly);
    return await this.#read((attempt) => this.#backend.records(query, attempt), signal);
  }

  async record(key: string, signal: AbortSignal): Promise<StoredRecord | undefined> {
    return (await this.records({ exactly: [key] }, signal)).items[0];
  }

  /**
   * Lists all records with a prefix. If they span several pages, the result isn't a consistent
   * snapshot.
   */
  async list(prefix: string, signal: AbortSignal): Promise<StoredRecord[]> {
    const all: StoredRecord[] = [];
    for await (const page of readPages((query) => this.records(query, signal), prefix))
      all.push(...page);
    return all;
  }

  /** These streams only stop by throwing, for example when `signal` aborts. */
  followHolders(name: string, signal: AbortSignal): AsyncIterable<readonly LockRequest[]> {
    return this.#requests.follow((attempt) => this.#backend.followHolders(name, attempt), signal);
  }

  followRecords(prefix: string, signal: AbortSignal): AsyncIterable<RecordUpdate> {
    return this.#requests.follow((attempt) => this.#backend.followRecords(prefix, attempt), signal);
  }

  /** Resolves once someone is waiting for the lock. */
  async waitForWaiter(name: string, signal: AbortSignal): Promise<void> {
    for await (const _ of this.followHolders(name, signal)) {
      if ((await this.queue(name, signal)).waiters.length > 0) return;
    }
  }

  /** Waits until a record is deleted or replaced. Thousands of calls may wait for one, so they share a stream. */
  waitForChange({ key, version }: StoredRecord, epoch: string, signal: AbortSignal): Promise<void> {
    const follow = async (shared: AbortSignal): Promise<void> => {
      let seen = { epoch, version };
      for await (const update of this.followRecords(key, shared)) {
        const record = update.records.find((one) => one.key === key);
        if (!record && !update.isWhole && !update.deleted.includes(key)) continue;
        if (!record || (seen.epoch === update.epoch && seen.version !== record.version)) return;
        seen = { epoch: update.epoch, version: record.version };
      }
    };
    return this.#waits.join(`${epoch} ${version} ${key}`, follow, signal);
  }

  #read<T>(send: (signal: AbortSignal) => Promise<T>, signal: AbortSignal): Promise<T> {
    return this.#limit.run(() => this.#requests.retry(send, signal), signal);
  }
}

/** Throws `request-too-large` if a request has too many keys, or a key is too long. */
export function checkRequestSize(keys: readonly string[]): void {
  if (keys.length > LIMITS.items) {
    const text = `A transaction can have at most ${LIMITS.items} reads and writes, and each required lock counts as two. Split it into smaller transactions.`;
    throw new HoldfastError('request-too-large', text);
  }
  if (keys.some((key) => Buffer.byteLength(key) > LIMITS.keyBytes)) {
    throw new HoldfastError(
      'request-too-large',
      `A key can have at most ${LIMITS.keyBytes} bytes. Use a shorter key.`,
    );
  }
}
