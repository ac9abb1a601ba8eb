/**
 * The backend for the processes of one machine that share a directory. One of them owns the files and serves the others.
 * The contract makes every request safe to repeat, so after a takeover a call is simply sent to the next owner.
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

/** A call gives up after so many owners, because a broken disk fails each of them. */
const OWNERS_PER_CALL = 4;

export class DirectoryBackend implements Backend {
  readonly properties: Properties = PROPERTIES;
  readonly #path: string;
  readonly #settings: DirectorySettings;
  readonly #closed = new AbortController();
  /** For each session, the renewals that the present owner has not answered. */
  readonly #renewals = new Map<SessionId, number>();
  #member: Membership | undefined;
  #joining: Promise<Membership> | undefined;
  /** Settles when the previous membership has closed its files. */
  #leaving: Promise<void> | undefined;
  #closing: Promise<void> | undefined;
  #presence: Presence | undefined;
  #storeId: string | undefined;
  /** The directory now holds another store. Joining again could take it over from the processes that use it. */
  #isStoreReplaced = false;

  static async open(
    path: string,
    options: DirectoryOptions & StoreTestOptions = {},
  ): Promise<DirectoryBackend> {
    const backend = new DirectoryBackend(path, parseOptions(options));
    await backend.#join();
    // Without a socket, as on a disk without free inodes, the sessions of this process end only with their TTL.
    backend.#presence = await announceProcess(path).catch(() => undefined);
    return backend;
  }

  private constructor(path: string, settings: DirectorySettings) {
    this.#path = path;
    this.#settings = settings;
  }

  /** `undefined` from the loss of an owner until a call has found the next one. */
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

  /** One snapshot of the store. Errors: `unavailable` if the owner changes meanwhile. */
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

  /** A request that was sent waits for its answer or for the loss of the owner. `signal` only prevents further ones. */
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
      // A new store in place of a deleted one would know nothing of the present holders.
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

  /** The next call joins again. An owner that does not answer is replaced at once, while that is still true. */
  #leave(): void {
    const member = this.#member;
    if (!member) return;
    this.#member = undefined;
    // All that was acknowledged is durable, so a failure to close loses nothing.
    this.#leaving = member.close().catch(() => {});
    if (member.unresponsiveSocket) this.#join(member.unresponsiveSocket).catch(() => {});
  }
}

/** JSON has no infinity. */
function withFiniteLimit(query: Query): Query {
  return 'limit' in query ? { ...query, limit: Math.min(query.limit, 2 ** 32) } : query;
}

/** The sockets of a directory do not keep the process running. */
function keepRunning<T>(promise: Promise<T>): Promise<T> {
  refProcess();
  return promise.finally(unrefProcess);
}

function storeReplaced(path: string): HoldfastError {
  return new HoldfastError(
    'storage-failed',
    `another store has taken the place of the one at ${path}: restart this process to use it. Guards refuse its ` +
      'grants until they accept it in place of the old one ("holdfast store adopt")',
  );
}
