/**
 * Keeps an up-to-date local copy of the records under a prefix. Keys are relative to the namespace.
 */

import type { RecordUpdate, StoredRecord } from '../../backend/contract.ts';
import { abortable, type LinkedAbort, linkAbort } from '../../base/abort.ts';
import { compareText } from '../../base/text.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkText } from '../../model/names.ts';
import type { ClientContext } from '../context.ts';
import { type ObserveOptions, type WaitOptions, whileOpen, withLimits } from '../limits.ts';

/** @beta */
export class View implements AsyncDisposable {
  readonly #context: ClientContext;
  readonly #prefix: string;
  readonly #records = new Map<string, StoredRecord>();
  readonly #listeners = new Set<() => void>();
  readonly #open: LinkedAbort;
  #feed: LinkedAbort | undefined;
  /** The number of the latest update stream to start. `#delivered` is the latest to send data. */
  #started = 0;
  #delivered = 0;
  #updates = 0;
  #failure: unknown;

  /** @internal */
  constructor(prefix: string, context: ClientContext) {
    this.#context = context;
    this.#prefix = context.namespace + checkText(prefix, 'prefix');
    this.#open = linkAbort(context.closed);
    void context.requests.inClientContext(() => this.#follow());
  }

  get size(): number {
    return this.#copy.size;
  }

  get(key: string): StoredRecord | undefined {
    return this.#copy.get(key);
  }

  /** Returns all the records, sorted by key. */
  entries(): readonly StoredRecord[] {
    return [...this.#copy.values()].sort((a, b) => compareText(a.key, b.key));
  }

  /** Resolves once the initial records have loaded. */
  ready(options: WaitOptions = {}): Promise<void> {
    return withLimits(this.#context, options, (signal) =>
      this.#until(() => this.#delivered > 0, signal),
    );
  }

  /** Reloads all the records, so that the view includes everything committed before this call. */
  refresh(options: WaitOptions = {}): Promise<void> {
    return withLimits(this.#context, options, async (signal) => {
      const present = this.#started;
      // Wait for the current update stream to send data before replacing it. Otherwise, frequent
      // refreshes would keep any stream from delivering.
      await this.#until(() => this.#delivered >= present, signal);
      if (this.#started === present)
        void this.#context.requests.inClientContext(() => this.#follow());
      await this.#until(() => this.#delivered > present, signal);
    });
  }

  /**
   * Yields the view once it has loaded, and again whenever it changes, until the view or the client
   * closes. Changes that happen in quick succession, while your loop is busy, or while the client is
   * disconnected are merged, so you see the latest state rather than every write.
   */
  changes(options: ObserveOptions = {}): AsyncGenerator<this, void, undefined> {
    return whileOpen(this.#context, options, (signal) => this.#changes(signal));
  }

  async close(): Promise<void> {
    this.#open.unlink();
    this.#open.controller.abort(new HoldfastError('closed', 'The view has been closed.'));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Throws if an error stopped the updates, so that stale data isn't mistaken for current data. A
   * closed view keeps its data.
   */
  get #copy(): ReadonlyMap<string, StoredRecord> {
    if (this.#failure && !this.#open.signal.aborted) throw this.#failure;
    return this.#records;
  }

  async *#changes(signal: AbortSignal): AsyncIterable<this> {
    const { signal: closed } = this.#open;
    for (let seen = 0; ;) {
      await this.#until(() => this.#updates > seen || closed.aborted, signal);
      if (closed.aborted) return;
      seen = this.#updates;
      yield this;
    }
  }

  async #until(isReached: () => boolean, signal: AbortSignal): Promise<void> {
    while (!isReached()) {
      if (this.#failure) throw this.#failure;
      let wake = (): void => {};
      const woken = new Promise<void>((resolve) => {
        wake = resolve;
      });
      this.#listeners.add(wake);
      await abortable(woken, signal).finally(() => this.#listeners.delete(wake));
    }
  }

  async #follow(): Promise<void> {
    const number = ++this.#started;
    const feed = linkAbort(this.#open.signal);
    this.#feed?.controller.abort();
    this.#feed = feed;
    try {
      for await (const update of this.#context.reader.followRecords(this.#prefix, feed.signal)) {
        this.#apply(update);
        this.#delivered = number;
        for (const wake of this.#listeners) wake();
      }
    } catch (error) {
      if (this.#feed === feed) this.#failure = error;
      for (const wake of this.#listeners) wake();
    } finally {
      feed.unlink();
    }
  }

  #apply({ isWhole, records, deleted }: RecordUpdate): void {
    const { length } = this.#context.namespace;
    if (isWhole) this.#records.clear();
    for (const key of deleted) this.#records.delete(key.slice(length));
    for (const record of records) {
      const key = record.key.slice(length);
      this.#records.set(key, { ...record, key });
    }
    this.#updates++;
  }
}
