/**
 * The backend for processes that share a directory on one machine. One process (the owner) has the
 * files open and serves the others (its guests). Every request in the contract is safe to retry, so
 * after a takeover, pending calls are simply resent to the new owner.
 */
import { abortable } from '../../base/abort.ts';
import type { Bytes } from '../../base/bytes.ts';
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import {
  abortError,
  backendClosed,
  errorMessage,
  HoldfastError,
  withOutcome,
} from '../../model/errors.ts';
import type { StoreTestOptions } from '../../storage/file/open-store.ts';
import type {
  Backend,
  Batch,
  EpochRequest,
  LockRequest,
  Notice,
  OpenedSession,
  Page,
  Properties,
  Query,
  Queue,
  RecordUpdate,
  Result,
  SessionId,
  SessionRequest,
  Status,
  StoredRecord,
} from '../contract.ts';
import { joinDirectory } from './join.ts';
import { type DirectoryOptions, type DirectorySettings, parseOptions } from './options.ts';
import { announceProcess, type Presence } from './processes.ts';
import {
  type Argument,
  type Calls,
  type Item,
  type Membership,
  PROPERTIES,
  type Streams,
  type Value,
} from './protocol.ts';

/** How many owners a call tries before giving up. A broken disk would make every owner fail. */
const OWNERS_PER_CALL = 4;

export class DirectoryBackend implements Backend {
  readonly properties: Properties;
  readonly #path: string;
  readonly #settings: DirectorySettings;
  readonly #closed = new AbortController();
  /** For each session, how many renewals the current owner hasn't responded to. */
  readonly #renewals = new Map<SessionId, number>();
  #member: Membership | undefined;
  #joining: Promise<Membership> | undefined;
  /** Settles when this process has finished leaving its previous role as owner or guest. */
  #leaving: Promise<void> | undefined;
  #closing: Promise<void> | undefined;
  #presence: Presence | undefined;
  #storeId: string | undefined;
  /**
   * True if the store was deleted and recreated. This process must not rejoin then, because it
   * could take the new store over from the processes that are using it.
   */
  #isStoreReplaced = false;

  static async open(
    path: string,
    options: DirectoryOptions & StoreTestOptions = {},
  ): Promise<DirectoryBackend> {
    const backend = new DirectoryBackend(path, parseOptions(options));
    await backend.#join();
    // Creating the socket can fail, such as when the disk is out of inodes. In that case, if this
    // process dies, its sessions just last until their TTL expires.
    backend.#presence = await announceProcess(path).catch(() => undefined);
    return backend;
  }

  private constructor(path: string, settings: DirectorySettings) {
    this.properties = { ...PROPERTIES, directory: path };
    this.#path = path;
    this.#settings = settings;
  }

  /** This process's role. After losing an owner, it's `undefined` until a call finds the next. */
  get role(): Membership['role'] | undefined {
    return this.#member?.role;
  }

  open(request: SessionRequest, signal?: AbortSignal): Promise<OpenedSession> {
    const opener = request.life === 'process' ? this.#presence?.identity : undefined;
    return this.#call('open', { ...request, opener }, signal);
  }

  async renew(session: SessionId, signal?: AbortSignal): Promise<void> {
    this.#renewals.set(session, (this.#renewals.get(session) ?? 0) + 1);
    await this.#call('renew', session, signal).finally(() => this.#renewals.delete(session));
  }

  end(session: SessionId, signal?: AbortSignal): Promise<void> {
    return this.#call('end', session, signal);
  }

  apply(batch: Batch, signal?: AbortSignal): Promise<readonly Result[]> {
    return this.#call('apply', batch, signal);
  }

  notices(session: SessionId, signal: AbortSignal): AsyncIterable<readonly Notice[]> {
    return this.#follow('notices', session, signal);
  }

  queues(query: Query, signal?: AbortSignal): Promise<Page<Queue>> {
    return this.#call('queues', withFiniteLimit(query), signal);
  }

  records(query: Query, signal?: AbortSignal): Promise<Page<StoredRecord>> {
    return this.#call('records', withFiniteLimit(query), signal);
  }

  followHolders(name: string, signal: AbortSignal): AsyncIterable<readonly LockRequest[]> {
    return this.#follow('followHolders', name, signal);
  }

  followRecords(prefix: string, signal: AbortSignal): AsyncIterable<RecordUpdate> {
    return this.#follow('followRecords', prefix, signal);
  }

  status(signal?: AbortSignal): Promise<Status> {
    return this.#call('status', null, signal);
  }

  beginEpoch(request: EpochRequest, signal?: AbortSignal): Promise<Status> {
    return this.#call('beginEpoch', request, signal);
  }

  /** Streams a snapshot of the store. Throws `unavailable` if the owner changes partway through. */
  async *backup(): AsyncIterable<Bytes> {
    refProcess();
    try {
      const chunks = this.#follow('backup', '', new AbortController().signal);
      for await (const chunk of chunks) yield Buffer.from(chunk, 'base64');
    } finally {
      unrefProcess();
    }
  }

  close(): Promise<void> {
    this.#closing ??= keepRunning(this.#close());
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    this.#closed.abort(backendClosed());
    await this.#joining?.catch(() => {});
    this.#leave();
    await this.#leaving;
    await this.#presence?.close();
  }

  /**
   * Sends a request to the owner. Once sent, a request waits until it gets a response or the owner
   * is lost. `signal` only prevents further attempts.
   */
  async #call<M extends keyof Calls>(
    method: M,
    argument: Argument<M>,
    signal?: AbortSignal,
  ): Promise<Value<M>> {
    for (let owners = 1; ; owners++) {
      let member: Membership | undefined;
      try {
        this.#closed.signal.throwIfAborted();
        member = this.#member ?? (await this.#join());
        if (signal?.aborted) throw abortError(signal, 'rejected');
        const response = member.call(method, argument);
        return await (member.role === 'guest' ? keepRunning(response) : response);
      } catch (error) {
        if (!member?.lost.aborted) throw owners === 1 ? error : withOutcome(error, 'unknown');
        if (owners === OWNERS_PER_CALL) throw withOutcome(member.lost.reason, 'unknown');
      }
    }
  }

  async *#follow<M extends keyof Streams>(
    method: M,
    topic: string,
    signal: AbortSignal,
  ): AsyncIterable<Item<M>> {
    let member: Membership | undefined;
    try {
      member = this.#member ?? (await abortable(this.#join(), signal));
      yield* member.follow(method, topic, signal);
    } catch (error) {
      if (signal.aborted) return;
      this.#closed.signal.throwIfAborted();
      if (!member?.lost.aborted) throw error;
      throw new HoldfastError('unavailable', errorMessage(member.lost.reason), { cause: error });
    }
  }

  #join(unresponsiveSocket?: string): Promise<Membership> {
    this.#joining ??= keepRunning(this.#findOwner(unresponsiveSocket)).finally(() => {
      this.#joining = undefined;
    });
    return this.#joining;
  }

  async #findOwner(unresponsiveSocket: string | undefined): Promise<Membership> {
    await this.#leaving;
    this.#closed.signal.throwIfAborted();
    if (this.#isStoreReplaced) throw storeReplaced(this.#path);
    const { member, storeId } = await joinDirectory(this.#path, {
      ...this.#settings,
      // Don't recreate a deleted store, because the new one wouldn't know about current holders.
      create: this.#storeId === undefined && this.#settings.create,
      unresponsiveSocket,
      signal: this.#closed.signal,
      renewals: this.#renewals,
    });
    this.#storeId ??= storeId;
    this.#isStoreReplaced = storeId !== this.#storeId;
    this.#member = member;
    member.lost.addEventListener('abort', () => this.#leave());
    if (member.lost.aborted || this.#isStoreReplaced) this.#leave();
    if (this.#isStoreReplaced) throw storeReplaced(this.#path);
    return member;
  }

  /**
   * Gives up this process's role as owner or guest, so that the next call rejoins. If the owner was
   * unresponsive, this rejoins right away to replace it, because it might recover by the next call.
   */
  #leave(): void {
    const member = this.#member;
    if (!member) return;
    this.#member = undefined;
    // Everything acknowledged is already durable, so nothing is lost if closing fails.
    this.#leaving = member.close().catch(() => {});
    if (member.unresponsiveSocket) this.#join(member.unresponsiveSocket).catch(() => {});
  }
}

/** Caps the limit, because JSON can't represent `Infinity`. */
function withFiniteLimit(query: Query): Query {
  return 'limit' in query ? { ...query, limit: Math.min(query.limit, 2 ** 32) } : query;
}

/** Keeps the process alive until the promise settles, since the directory's sockets don't. */
function keepRunning<T>(promise: Promise<T>): Promise<T> {
  refProcess();
  return promise.finally(unrefProcess);
}

function storeReplaced(path: string): HoldfastError {
  return new HoldfastError(
    'storage-failed',
    `The store at ${path} was replaced by a different store. Restart this process to use the new one. Guards ` +
      'that know the old store will reject grants from the new one until you run "holdfast store adopt".',
  );
}
