/** The engine on PostgreSQL. The rules are in `sql/`, and each method is one request. */
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import { checkRaise } from '../../model/new-history.ts';
import type {
  Batch,
  Claim,
  Engine,
  HistoryRequest,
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
import { type Database, LOCK_MS_MAX } from './database.ts';
import { mayConcernOneOperation } from './faults.ts';
import { followHolders, followRecords } from './follow.ts';
import { followNotices } from './notices.ts';
import {
  type Calls,
  type ClaimState,
  findFootprint,
  type OwnSession,
  type Reply,
} from './protocol.ts';
import type { Event } from './subscriptions.ts';

/** Sessions may expire unseen, so only those that were used last are remembered. */
const OWN_SESSIONS_MAX = 1_000;
/** Above the longest attempt of the client. */
const CALL_MS_MAX = 15_000;

export class PostgresEngine implements Engine {
  readonly properties: Properties = { name: 'postgres', isDurable: true };
  readonly #database: Database;
  readonly #own = new Map<SessionId, OwnSession>();

  constructor(database: Database) {
    this.#database = database;
  }

  async open(request: SessionRequest, signal?: AbortSignal): Promise<OpenedSession> {
    // The client repeats a request after a quarter of the TTL. The first copy must have stopped waiting by then.
    const own = { answered: 0, lockMs: Math.ceil(Math.min(LOCK_MS_MAX, request.ttlMs / 5)) };
    const { channel } = this.#database;
    const { answer } = await this.#call('open', { ...request, ...own, channel }, signal);
    this.#own.set(answer.id, own);
    if (this.#own.size > OWN_SESSIONS_MAX) this.#own.delete(this.#own.keys().next().value!);
    return answer;
  }

  async renew(session: SessionId, signal?: AbortSignal): Promise<void> {
    try {
      const { answer } = await this.#call('renew', { session, ...this.#use(session) }, signal);
      this.#tell(session, answer);
    } catch (error) {
      if (HoldfastError.is(error, 'session-lost')) this.#tell(session, 'stale');
      throw error;
    }
  }

  async end(session: SessionId, signal?: AbortSignal): Promise<void> {
    await this.#call('end', { session, ...this.#own.get(session) }, signal);
    this.#own.delete(session);
    this.#tell(session, 'stale');
  }

  async apply(batch: Batch, signal?: AbortSignal): Promise<readonly Result[]> {
    const { session, number, operations } = batch;
    const own = this.#use(session);
    const request = { session, number, operations, ...own, ...findFootprint(operations) };
    const { answer, dueMs } = await this.#call('apply', request, signal).catch(
      (error: HoldfastError) => {
        if (!mayConcernOneOperation(error)) throw error;
        return this.#call('apply', { ...request, mayRefuse: true }, signal).catch((second) =>
          Promise.reject(withOutcome(second, 'unknown')),
        );
      },
    );
    if (own) own.answered = number;
    const waiting = operations.flatMap((operation, at) =>
      findWaiting(operation, answer.results[at]),
    );
    const released = operations.flatMap((one) => (one.type === 'release' ? one.id : []));
    const notices = [...waiting, ...answer.notices];
    if (notices.length + released.length > 0) this.#tell(session, { notices, released, dueMs });
    return answer.results;
  }

  notices(session: SessionId, signal: AbortSignal): AsyncIterable<readonly Notice[]> {
    return followNotices(this.#database, session, signal);
  }

  async queues(query: Query, signal?: AbortSignal): Promise<Page<Queue>> {
    return (await this.#call('queues', query, signal)).answer;
  }

  async records(query: Query, signal?: AbortSignal): Promise<Page<StoredRecord>> {
    return (await this.#call('records', query, signal)).answer;
  }

  followHolders(name: string, signal: AbortSignal): AsyncIterable<readonly Claim[]> {
    return followHolders(this.#database, name, signal);
  }

  followRecords(prefix: string, signal: AbortSignal): AsyncIterable<RecordUpdate> {
    return followRecords(this.#database, prefix, signal);
  }

  async status(signal?: AbortSignal): Promise<Status> {
    return (await this.#call('status', {}, signal)).answer;
  }

  async beginHistory(request: HistoryRequest, signal?: AbortSignal): Promise<Status> {
    checkRaise(0, request.above);
    const { answer } = await this.#call('history', request, signal);
    this.#database.subscriptions.markAllStale();
    return answer;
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
    // The client always passes a signal. A program that uses the engine directly must not end before the answer.
    refProcess();
    return reply.finally(unrefProcess);
  }

  #use(session: SessionId): OwnSession | undefined {
    const own = this.#own.get(session);
    if (own && this.#own.delete(session)) this.#own.set(session, own);
    return own;
  }

  #tell(session: SessionId, event: Event): void {
    this.#database.subscriptions.tell({ kind: 'session', topic: session }, event);
  }
}

function findWaiting(operation: Operation, result: Result | undefined): ClaimState[] {
  if (operation.type !== 'claim' || result?.type !== 'claimed') return [];
  return operation.names
    .filter((name) => !result.notices.some((notice) => notice.name === name))
    .map((name) => ({ id: operation.id, name, state: 'waiting' }));
}
