/**
 * The backend implementation shared by PostgreSQL, Redis, MySQL, and MongoDB. Each method is a
 * single call to the `Database`, which applies the locking rules.
 */
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkAdvance } from '../../model/new-epoch.ts';
import type {
  Backend,
  BackendLocation,
  Batch,
  EpochRequest,
  LockRequest,
  LockRequestId,
  Notice,
  OpenedSession,
  Operation,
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
import type { Database } from './database.ts';
import { followHolders, followRecords } from './follow.ts';
import { Listener } from './listener.ts';
import { followNotices } from './notices.ts';
import type { Calls, LockRequestState, Reply } from './protocol.ts';
import type { Event } from './subscriptions.ts';

/** The request timeout. It exceeds the client's longest attempt, so the client gives up first. */
const CALL_MS_MAX = 15_000;

export class DatabaseBackend implements Backend {
  readonly properties: Properties;
  readonly #database: Database;
  readonly #listener: Listener;

  constructor(database: Database) {
    this.properties = database.properties;
    this.#database = database;
    this.#listener = new Listener(database);
  }

  async open(request: SessionRequest, signal?: AbortSignal): Promise<OpenedSession> {
    const { channel } = this.#database;
    return (await this.#call('open', { channel, ...request }, signal)).response;
  }

  async renew(session: SessionId, signal?: AbortSignal): Promise<void> {
    try {
      const { response } = await this.#call('renew', { session }, signal);
      this.#tell(session, response);
      // Wake the notice stream on every renewal. That way, even without notifications, a waiter
      // learns of its grant within a third of its TTL, and a holder learns of a forced release.
      this.#tell(session, this.#listener.isDown ? 'stale' : 'due');
    } catch (error) {
      if (HoldfastError.is(error, 'session-lost')) this.#tell(session, 'stale');
      throw error;
    }
  }

  async end(session: SessionId, signal?: AbortSignal): Promise<void> {
    await this.#call('end', { session }, signal);
    this.#tell(session, 'stale');
  }

  async apply(batch: Batch, signal?: AbortSignal): Promise<readonly Result[]> {
    const { session, operations } = batch;
    const { response, dueMs } = await this.#call('apply', batch, signal);
    const notices: LockRequestState[] = [];
    const released: LockRequestId[] = [];
    for (const [at, operation] of operations.entries()) {
      if (operation.type === 'release') released.push(operation.id);
      else notices.push(...findWaiting(operation, response.results[at]));
    }
    for (const notice of response.notices) notices.push(notice);
    if (notices.length + released.length > 0) this.#tell(session, { notices, released, dueMs });
    return response.results;
  }

  notices(session: SessionId, signal: AbortSignal): AsyncIterable<readonly Notice[]> {
    return followNotices(this.#listener, session, signal);
  }

  async queues(query: Query, signal?: AbortSignal): Promise<Page<Queue>> {
    const { response } = await this.#call('queues', query, signal);
    // A waiter sends this query just before its `waitTimeout` expires. If a notification was lost,
    // it may already hold the lock without knowing it, so make each holder check for notices.
    if ('exactly' in query && query.needsWaiters === false)
      for (const { holders } of response.items)
        for (const { session } of holders) this.#tell(session, 'due');
    return response;
  }

  async records(query: Query, signal?: AbortSignal): Promise<Page<StoredRecord>> {
    return (await this.#call('records', query, signal)).response;
  }

  followHolders(name: string, signal: AbortSignal): AsyncIterable<readonly LockRequest[]> {
    return followHolders(this.#listener, name, signal);
  }

  followRecords(prefix: string, signal: AbortSignal): AsyncIterable<RecordUpdate> {
    return followRecords(this.#listener, prefix, signal);
  }

  async status(signal?: AbortSignal): Promise<Status> {
    return (await this.#call('status', {}, signal)).response;
  }

  async beginEpoch(request: EpochRequest, signal?: AbortSignal): Promise<Status> {
    checkAdvance(request.above);
    const { response } = await this.#call('epoch', request, signal);
    this.#database.subscriptions.markAllStale();
    return response;
  }

  async locate(): Promise<BackendLocation | undefined> {
    if (!this.#database.locate) return undefined;
    const { backendId } = await this.status();
    refProcess();
    return { ...(await this.#database.locate().finally(unrefProcess)), backendId: backendId! };
  }

  disconnect(): void {
    this.#database.disconnect();
  }

  async close(): Promise<void> {
    this.#database.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #call<T extends keyof Calls>(
    type: T,
    request: Calls[T][0],
    signal?: AbortSignal,
  ): Promise<Reply<Calls[T][1]>> {
    const reply = this.#database.call(type, request, { signal, limitMs: CALL_MS_MAX });
    if (signal) return reply;
    // `LockClient` always passes a signal and keeps the process alive itself. A call without a
    // signal uses the backend directly, so keep the process alive until the response arrives.
    refProcess();
    return reply.finally(unrefProcess);
  }

  /** Sends an event to the session's notice stream, if it's open in this process. */
  #tell(session: SessionId, event: Event): void {
    this.#database.subscriptions.tell({ kind: 'session', topic: session }, event);
  }
}

function findWaiting(operation: Operation, result: Result | undefined): LockRequestState[] {
  if (operation.type !== 'request' || result?.type !== 'requested') return [];
  return operation.names
    .filter((name) => !result.notices.some((notice) => notice.name === name))
    .map((name) => ({ id: operation.id, name, state: 'waiting' }));
}
