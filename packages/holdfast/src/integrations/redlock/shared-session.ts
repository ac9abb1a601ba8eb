/**
 * A session that many calls share, so that their lock requests can be batched. It's closed once
 * it's retired and has no requests left.
 */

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

/**
 * Batches are retried after a fraction of the TTL. Without this minimum, a very short TTL would
 * trigger a retry before any response could arrive.
 */
const PATIENCE_MS_MIN = 1_000;

export interface SessionContext {
  readonly backend: Backend;
  readonly requests: Requests;
  /** This clock's timers don't keep the process alive. */
  readonly clock: Clock;
  readonly identity: Identity;
}

export class SharedSession {
  /** Resolves to `session`. */
  readonly opened: Promise<OpenedSession>;
  session: OpenedSession | undefined;
  /** When we sent the request that opened the session. The TTL can't have started earlier. */
  sentMs = 0;
  /** A retired session doesn't accept new lock requests. */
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

  /**
   * Allocates a lock request ID. For each one, you must call either `release` or `forget` exactly
   * once.
   */
  newId(): LockRequestId {
    this.#lockRequests++;
    return ++this.#lastId;
  }

  send(operation: Operation, signal?: AbortSignal): Promise<OperationResponse> {
    if (this.#batches) return this.#batches.send(operation, signal);
    return abortable(this.opened, signal).then(() => this.send(operation, signal));
  }

  /**
   * Releases a lock request, even one whose outcome is unknown. Resolves to true if the request was
   * still intact.
   */
  async release(id: LockRequestId): Promise<boolean> {
    try {
      return (await this.#batches?.send({ type: 'release', id }))?.type === 'done';
    } finally {
      this.forget();
    }
  }

  /** Use this instead of `release` if Redis has no lock request with that ID. */
  forget(): void {
    if (--this.#lockRequests === 0 && this.isRetired) void this.end();
  }

  async retire(): Promise<void> {
    this.isRetired = true;
    if (this.#lockRequests === 0) await this.end();
  }

  /**
   * Ends the session. This never rejects, because the session expires anyway if Redis doesn't
   * respond.
   */
  async end(): Promise<void> {
    if (this.ended.aborted) return;
    this.isRetired = true;
    const error = new HoldfastError('session-lost', 'The session was closed.');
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
    // `isStrict` is specific to the Redis backend. It makes a release return `not-held` if the lock
    // was already forcibly released.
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
