/** A session for the lock requests of many calls, which travel in common batches. It ends when it is retired and empty. */

import type {
  Backend,
  Identity,
  LockRequestId,
  OpenedSession,
  Operation,
} from '../../backend/contract.ts';
import { abortable } from '../../base/abort.ts';
import { abortAfter, type Clock } from '../../base/clock.ts';
import { Batches, type OperationResponse } from '../../client/session/batches.ts';
import { RESPONSE_MS_MAX, type Requests } from '../../client/session/requests.ts';
import { HoldfastError } from '../../model/errors.ts';

/** A batch is repeated after a part of the TTL. With a very short one, that would be before any answer can arrive. */
const PATIENCE_MS_MIN = 1_000;

export interface SessionContext {
  readonly backend: Backend;
  readonly requests: Requests;
  /** The timers of this clock do not keep the process running. */
  readonly clock: Clock;
  readonly identity: Identity;
}

export class SharedSession {
  /** Resolves to `session`. */
  readonly opened: Promise<OpenedSession>;
  session: OpenedSession | undefined;
  /** When the request was sent that has opened the session. The TTL began later. */
  sentMs = 0;
  /** A retired session takes no more lock requests. */
  isRetired = false;
  readonly #context: SessionContext;
  readonly #ended = new AbortController();
  #batches: Batches | undefined;
  #lastId = 0;
  #lockRequests = 0;

  constructor(context: SessionContext, ttlMs: number) {
    this.#context = context;
    this.opened = this.#open(ttlMs);
    this.opened.catch(() => this.retire());
  }

  /** Aborts when this process ends the session. */
  get ended(): AbortSignal {
    return this.#ended.signal;
  }

  /** The caller passes each id to `release` or to `forget`, once. */
  newId(): LockRequestId {
    this.#lockRequests++;
    return ++this.#lastId;
  }

  send(operation: Operation, signal?: AbortSignal): Promise<OperationResponse> {
    if (this.#batches) return this.#batches.send(operation, signal);
    return abortable(this.opened, signal).then(() => this.send(operation, signal));
  }

  /** Also undoes a lock request with an unknown outcome. Resolves to whether the lock request was intact. */
  async release(id: LockRequestId): Promise<boolean> {
    try {
      return (await this.#batches?.send({ type: 'release', id }))?.type === 'done';
    } finally {
      this.forget();
    }
  }

  /** For an id that Redis does not know. */
  forget(): void {
    if (--this.#lockRequests === 0 && this.isRetired) void this.end();
  }

  async retire(): Promise<void> {
    this.isRetired = true;
    if (this.#lockRequests === 0) await this.end();
  }

  /** Never rejects: if Redis does not answer, the session expires. */
  async end(): Promise<void> {
    if (this.ended.aborted) return;
    this.isRetired = true;
    const error = new HoldfastError('session-lost', 'the session was ended');
    this.#ended.abort(error);
    this.#batches?.abandon(error);
    const { session } = this;
    if (!session) return;
    const { backend, requests, clock } = this.#context;
    // A serverless function lets an empty session expire, because it could be frozen during the request.
    if (requests.activity && this.#lockRequests === 0) return;
    const { signal, unlink } = abortAfter(clock, RESPONSE_MS_MAX, error);
    await requests.retry((limit) => backend.end(session.id, limit), signal).then(unlink, unlink);
  }

  async #open(ttlMs: number): Promise<OpenedSession> {
    const { backend, requests, clock, identity: by } = this.#context;
    // Only the Redis backend knows `isStrict`: the release of a lock request that was broken is then `not-held`.
    const terms = { ttlMs, life: 'ttl', by, namespace: '', isStrict: true } as const;
    const session = await requests.retry((limit) => {
      this.sentMs = clock.now();
      return backend.open(terms, limit);
    }, this.ended);
    const patience = { id: session.id, ttlMs: Math.max(ttlMs, PATIENCE_MS_MIN) };
    this.#batches = new Batches(this.#context, patience, (error) => {
      this.isRetired = true;
      this.#batches?.stop(error);
    });
    this.session = session;
    return session;
  }
}
