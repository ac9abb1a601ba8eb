/**
 * A local copy of the keys below a prefix, kept up to date by a watch. Callers can wait for a revision. The
 * revision of the copy goes back only in a new era, as after a restore from a backup.
 */
import { linkAbort, onAbort } from '../../base/abort.ts';
import { type Bytes, binaryString, concatBytes, utf8 } from '../../base/bytes.ts';
import { sleep } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { abortError, HoldfastError } from '../../model/errors.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { Header, KeyValue, RangeResult, Revision } from '../../kv/model/transaction.ts';
import type { Watch } from '../../kv/model/watch/watch.ts';
import { retryUntilAnswered } from './authority/authority.ts';
import { toBytes } from '../../engine/etcd/keys.ts';
import {
  type ClientContext,
  checkFollowOptions,
  type FollowOptions,
  withWaitOptions,
} from '../context.ts';
import { applyUpdate, follow, isOlder } from '../follow.ts';
import type { Interruption, WaitOptions } from '../limits.ts';

const PROGRESS_EVERY_MS = 50;

interface Waiter {
  readonly isReached: () => boolean;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

export class View implements AsyncDisposable {
  readonly #context: ClientContext;
  readonly #prefix: Bytes;
  readonly #stop = linkAbort();
  readonly #keys = new Map<string, KeyValue>();
  readonly #waiters = new Set<Waiter>();
  readonly #listeners = new Set<() => void>();
  readonly #running: Promise<void>;
  #header: Header = { revision: 0, era: 0 };
  #failed: unknown;
  #watch: Watch | undefined;

  /** @internal */
  constructor(prefix: string | Bytes, context: ClientContext) {
    this.#context = context;
    this.#prefix = this.#fullKey(prefix);
    this.#running = this.#run();
  }

  /** The copy contains all changes up to this revision. 0 before the first read. */
  get revision(): Revision {
    return this.#header.revision;
  }

  get size(): number {
    return this.#copy.size;
  }

  /** `key` contains the prefix of the view, but not the namespace. */
  get(key: string | Bytes): KeyValue | undefined {
    return this.#copy.get(binaryString(this.#fullKey(key)));
  }

  /** Throws the error that has ended the updates, so that old data is not taken for current. A closed view keeps its data. */
  get #copy(): ReadonlyMap<string, KeyValue> {
    const isClosed = this.#stop.signal.aborted || this.#context.closing();
    if (this.#failed !== undefined && !isClosed) throw this.#failed;
    return this.#keys;
  }

  #fullKey(key: string | Bytes): Bytes {
    const { namespace } = this.#context.authority;
    return concatBytes(utf8(namespace), toBytes(key));
  }

  /** All keys in byte order. */
  entries(): readonly KeyValue[] {
    return [...this.#copy.entries()].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, kv]) => kv);
  }

  /** Resolves when the copy has reached `revision`. Default: when it has been read once. */
  async waitFor(revision: Revision = 1, options: WaitOptions = {}): Promise<void> {
    await withWaitOptions(this.#context, options, (interruption) =>
      this.#waitUntil(() => this.revision >= revision, interruption),
    );
  }

  async #waitUntil(isReached: () => boolean, interruption: Interruption): Promise<void> {
    if (isReached()) return;
    if (this.#failed !== undefined) throw this.#failed;
    const { promise, resolve, reject } = deferred<void>();
    const waiter: Waiter = { isReached, resolve: () => resolve(undefined), reject };
    this.#waiters.add(waiter);
    try {
      await interruption.race(Promise.race([promise, this.#requestProgress(waiter)]));
    } finally {
      this.#waiters.delete(waiter);
    }
  }

  /** Waits until the copy contains everything that was committed before this call. */
  async refresh(options: WaitOptions = {}): Promise<void> {
    const { authority } = this.#context;
    const range = { ...prefixRange(this.#prefix), countOnly: true };
    const read = (): Promise<RangeResult> => authority.engine.range(range);
    await withWaitOptions(this.#context, options, async (interruption) => {
      const { header } = await retryUntilAnswered(authority, read, interruption);
      await this.#waitUntil(() => !isOlder(this.#header, header), interruption);
    });
  }

  /** Yields the revision after each change, until the view or the client closes. Quick changes may be combined. */
  async *changes(options: FollowOptions = {}): AsyncGenerator<Revision, void, undefined> {
    checkFollowOptions(options);
    let reported: Header = { revision: 0, era: 0 };
    const { beginCall, closing } = this.#context;
    while (!options.signal?.aborted && !this.#stop.signal.aborted && !closing()) {
      if (this.#failed !== undefined) throw this.#failed;
      if (isOlder(reported, this.#header)) {
        reported = this.#header;
        yield reported.revision;
        continue;
      }
      const { promise, resolve } = deferred<void>();
      const wake = (): void => resolve(undefined);
      this.#listeners.add(wake);
      const forget = options.signal && onAbort(options.signal, wake);
      const end = beginCall(wake);
      await promise;
      end();
      this.#listeners.delete(wake);
      forget?.();
    }
  }

  /**
   * Changes of other keys raise the revision without an event here, so this requests the progress of the
   * watch.
   */
  async #requestProgress(waiter: Waiter): Promise<void> {
    while (this.#waiters.has(waiter) && !waiter.isReached()) {
      this.#watch?.requestProgress();
      await sleep(this.#context.authority.clock, PROGRESS_EVERY_MS);
    }
  }

  async close(): Promise<void> {
    this.#stop.controller.abort(new HoldfastError('closed', 'the view has been closed'));
    await this.#running;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    try {
      const onWatch = (watch: Watch): void => {
        this.#watch = watch;
      };
      const range = prefixRange(this.#prefix);
      for await (const change of follow(this.#context.authority, range, signal, onWatch)) {
        applyUpdate(this.#keys, change);
        this.#header = change.header;
        this.#notify();
      }
      this.#fail(abortError(signal, 'rejected'));
    } catch (error) {
      this.#fail(error);
    }
  }

  #notify(): void {
    for (const waiter of this.#waiters) if (waiter.isReached()) waiter.resolve();
    for (const wake of this.#listeners) wake();
  }

  #fail(error: unknown): void {
    this.#failed = error;
    for (const waiter of this.#waiters) waiter.reject(error);
    for (const wake of this.#listeners) wake();
  }
}
