/**
 * The sessions of a client: one for each TTL in use. A session is opened when a call needs it, and ends when
 * it is idle, so a client that holds nothing sends nothing.
 */

import type { Identity, OpenedSession, Operation, SessionRequest } from '../../backend/contract.ts';
import { abortable, onAbort } from '../../base/abort.ts';
import { abortAfter, inBackground, waitAtMost } from '../../base/clock.ts';
import { SharedCalls } from '../../base/shared-calls.ts';
import type { Certification } from '../../model/certification.ts';
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { Batches, type OperationResponse } from './batches.ts';
import type { SessionContext } from './context.ts';
import { Health, type HealthCheck } from './health.ts';
import { Session } from './session.ts';
import type { Watchdog } from './watchdog.ts';

export interface SessionOptions {
  /** How long the locks of this client stay taken after it crashes or loses its connection. Default 10 s. */
  readonly ttl?: Duration | undefined;
  /** The largest difference in speed between the clocks of this process and the backend. Default 0.05 (5 %). */
  readonly drift?: number | undefined;
  /** The session is renewed only while this check succeeds. */
  readonly health?: HealthCheck | undefined;
  /** Ends the process if its event loop is blocked past the deadline of a grant. Default false. */
  readonly watchdog?: boolean | undefined;
}

export interface SessionTerms {
  /** The TTL of the session. Default: the client's TTL. */
  readonly ttl?: Duration | undefined;
  /** The lock-delay: the backend keeps the session this much longer than its TTL. */
  readonly delayMs?: number | undefined;
}

/** A session that is not renewed in the background. It carries lock requests and records that must outlive this process. */
export interface UnrenewedSession extends OpenedSession {
  /** When the request that opened it was sent. Its TTL can't have started earlier. */
  readonly sentAtMs: number;
  send(operation: Operation, signal: AbortSignal): Promise<OperationResponse>;
}

interface SessionKind {
  /** Calls with the same key share a session. */
  readonly key: string;
  readonly ttlMs: number;
  readonly delayMs: number;
}

export const TTL_MS_DEFAULT = 10_000;
/** About 285 years, which is the limit of etcd. */
export const TTL_MS_MAX = 9e12;
/** `close` waits at most this long for `lastWrites`, because it needs the rest of its time to end the sessions. */
const LAST_WRITES_MS_MAX = 500;
/** Idle sessions are limited, because each TTL needs its own, and a program may compute another TTL for each call. */
const IDLE_SESSIONS_MAX = 7;

export class Sessions {
  /** Writes that `close` makes before it ends the sessions. */
  readonly lastWrites: Set<() => Promise<void>> = new Set();
  /** The leases at witnesses that `close` must release. A lease stays here until its release has ended. */
  readonly #leases = new Set<Certification>();
  readonly #context: SessionContext;
  readonly #options: SessionOptions;
  /** The TTL of the client, for calls that name none. */
  readonly ttlMs: number;
  readonly #health: Health | undefined;
  readonly #live = new Map<string, Session>();
  readonly #opening = new SharedCalls<Session>();
  /** Lost sessions that the backend may still have. */
  readonly #ending = new Map<Session, Promise<void>>();
  readonly #dropped = new WeakSet<Session>();
  readonly #closing = new AbortController();
  #watchdog: Promise<Watchdog> | undefined;
  #separateLockRequests = 0;
  #hasWarnedOfName = false;

  constructor(context: SessionContext, options: SessionOptions) {
    this.#context = context;
    this.#options = options;
    this.ttlMs = parseTtl(options.ttl ?? TTL_MS_DEFAULT);
    this.#health = options.health && new Health(context, options.health);
  }

  get live(): Session[] {
    return [...this.#live.values()].filter((session) => session.alive);
  }

  /**
   * Returns a session for a lock request. An unhealthy process waits here, so that it does not take back a lock that it has
   * just lost.
   */
  async forLockRequest({ ttl, delayMs = 0 }: SessionTerms, signal: AbortSignal): Promise<Session> {
    const ttlMs = ttl === undefined ? this.ttlMs : parseTtl(ttl);
    if (this.#health) await this.#health.waitUntilPassing(ttlMs, signal);
    // A lock request with a lock-delay gets its own session, because the delay would apply to all lock requests of that session.
    const isSeparate = delayMs > 0 || this.#context.backend.properties.hasSessionPerLockRequest;
    const key = isSeparate ? `lock-request ${++this.#separateLockRequests}` : `${ttlMs}`;
    const session = this.#find(key) ?? (await this.#open({ key, ttlMs, delayMs }, signal));
    if (session.backendId === undefined) this.#warnOfMissingName();
    return session;
  }

  /**
   * Returns a session for a write. It waits for the pending batches of lost sessions, so that none is applied after the
   * write.
   */
  async forWrite(signal: AbortSignal): Promise<Session> {
    const kind = { key: `${this.ttlMs}`, ttlMs: this.ttlMs, delayMs: 0 };
    const session = this.#find(kind.key) ?? (await this.#open(kind, signal));
    for (const { batches } of this.#ending.keys()) {
      if (batches.sending) await abortable(batches.sending, signal);
    }
    return session;
  }

  /**
   * Opens a session that is not renewed. After one `send` has failed, that session can send nothing more. Its lock requests
   * show `by` as their holder.
   */
  async openUnrenewed(
    ttlMs: number,
    signal: AbortSignal,
    by: Identity = this.#context.identity,
  ): Promise<UnrenewedSession> {
    const opened = await this.#request({ ttlMs, life: 'ttl', by }, signal, this.ttlMs);
    const batches = new Batches(this.#context, { id: opened.id, ttlMs: this.ttlMs }, () => {});
    const abandon = (error: unknown): never => {
      batches.abandon(HoldfastError.from(error));
      throw error;
    };
    return { ...opened, send: (operation, limit) => batches.send(operation, limit).catch(abandon) };
  }

  /** Tries to end an unrenewed session until its TTL has passed, even if the client closes meanwhile. */
  endUnrenewed({ id, ttlMs }: Pick<OpenedSession, 'id' | 'ttlMs'>): Promise<void> {
    const { backend, requests, clock } = this.#context;
    return requests.inClientContext(async () => {
      const limit = abortAfter(inBackground(clock), ttlMs, undefined);
      await requests.retry((signal) => backend.end(id, signal), limit.signal).catch(() => {});
      limit.unlink();
    });
  }

  /** Registers a lease at witnesses, so that `close` releases it. Errors: `closed`. */
  releaseAtClose(lease: Certification): void {
    this.#closing.signal.throwIfAborted();
    this.#leases.add(lease);
    onAbort(lease.ended, () => void lease.release().then(() => this.#leases.delete(lease)));
  }

  /** Forgets the idle sessions without a request. They are empty, and expire at the backend. */
  dropIdle(): void {
    for (const session of this.#live.values()) {
      if (!session.isIdle) continue;
      this.#dropped.add(session);
      session.lose('closed', 'the session was idle');
    }
  }

  /** Resolves when the backend has ended all sessions. */
  async close(): Promise<void> {
    this.#closing.abort(closedError());
    if (this.lastWrites.size > 0) {
      const writes = Promise.allSettled([...this.lastWrites].map((write) => write()));
      await waitAtMost(this.#context.clock, LAST_WRITES_MS_MAX, writes);
    }
    for (const session of this.#live.values()) session.lose('closed', 'the session was closed');
    const releases = [...this.#leases].map((lease) => lease.release());
    const stopped = this.#watchdog?.then((watchdog) => watchdog.close()).catch(() => {});
    await Promise.all([...this.#ending.values(), ...releases, stopped]);
  }

  #find(key: string): Session | undefined {
    this.#closing.signal.throwIfAborted();
    const session = this.#live.get(key);
    return session?.alive ? session : undefined;
  }

  #open(kind: SessionKind, signal: AbortSignal): Promise<Session> {
    const start = (shared: AbortSignal) =>
      this.#context.requests.inClientContext(() => this.#start(kind, shared));
    return this.#opening.join(kind.key, start, signal);
  }

  async #start({ key, ttlMs, delayMs }: SessionKind, signal: AbortSignal): Promise<Session> {
    const { drift = 0.05, watchdog: hasWatchdog } = this.#options;
    const watchdog = hasWatchdog ? await this.#startWatchdog() : undefined;
    await abortable(this.#tidy(ttlMs), signal);
    const life = delayMs > 0 ? 'ttl' : 'process';
    const terms = { ttlMs: Math.ceil(ttlMs + delayMs), life, by: this.#context.identity } as const;
    const opened = await this.#request(terms, signal, ttlMs);
    const init = {
      ...opened,
      ttlMs: opened.ttlMs - delayMs,
      drift,
      health: this.#health,
      watchdog: watchdog?.watch((opened.ttlMs - delayMs) * drift),
    };
    const session = new Session(this.#context, init);
    onAbort(session.signal, () => {
      if (this.#live.get(key) === session) this.#live.delete(key);
      if (this.#dropped.has(session)) return;
      const ending = this.#context.requests.inClientContext(() => this.#end(session, delayMs));
      this.#ending.set(
        session,
        ending.finally(() => this.#ending.delete(session)),
      );
    });
    if (signal.aborted || this.#closing.signal.aborted)
      session.lose('closed', 'the session was closed');
    else this.#live.set(key, session);
    return session;
  }

  #startWatchdog(): Promise<Watchdog> {
    this.#watchdog ??= import('./watchdog.ts')
      .then(({ startWatchdog }) => startWatchdog())
      .catch((error) => {
        this.#watchdog = undefined;
        throw error;
      });
    return this.#watchdog;
  }

  /** Bounds the number of idle sessions. Gives lost ones a moment to end, because their lock requests would block new ones. */
  async #tidy(ttlMs: number): Promise<void> {
    const { clock } = this.#context;
    const ends = [...this.#ending]
      .filter(
        ([session]) =>
          session.grants > 0 && (session.isReleased || clock.now() >= session.expiresAtMs),
      )
      .map(([, end]) => end);
    const idle = this.live.filter((session) => session.isIdle);
    for (const session of idle.slice(0, -IDLE_SESSIONS_MAX))
      session.lose('closed', 'the session was idle');
    if (ends.length > 0)
      await waitAtMost(inBackground(clock), Math.min(ttlMs / 10, 1_000), Promise.all(ends));
  }

  #warnOfMissingName(): void {
    if (this.#hasWarnedOfName) return;
    this.#hasWarnedOfName = true;
    const text =
      'grants of this client carry no backend ID, so guards cannot detect another backend: allow the user to read the key';
    this.#context.log('warn', text, { key: '.holdfast/backend-id' });
  }

  /** Asks the backend for a new session. `patienceMs` takes the place of the TTL in setting the pace of retries. */
  #request(
    terms: Omit<SessionRequest, 'namespace'>,
    signal: AbortSignal,
    patienceMs: number,
  ): Promise<OpenedSession & { readonly sentAtMs: number }> {
    const { backend, requests, clock, namespace } = this.#context;
    const open = async (limit: AbortSignal) => {
      const sentAtMs = clock.now();
      return { ...(await backend.open({ ...terms, namespace }, limit)), sentAtMs };
    };
    return requests.retry(open, signal, { ttlMs: patienceMs });
  }

  /**
   * Gives the work of a lost session the rest of the TTL to stop. The wait ends early if the work releases its grants,
   * or the client closes.
   */
  async #waitForTasks(session: Session): Promise<void> {
    const { clock } = this.#context;
    const { signal } = this.#closing;
    if (signal.aborted) return;
    let forget = (): void => {};
    const stopped = new Promise<void>((resolve) => {
      session.onReleased = resolve;
      forget = onAbort(signal, () => resolve());
    });
    await waitAtMost(inBackground(clock), session.expiresAtMs - clock.now(), stopped);
    forget();
  }

  /**
   * Ends a lost session at the backend. Its expiry could take longer, because a restart of the backend may have restarted
   * the TTL.
   */
  async #end(session: Session, delayMs: number): Promise<void> {
    const { backend, requests, clock, closed } = this.#context;
    const { id, ttlMs } = session;
    try {
      // A lock-delay is never cut short.
      if (session.grants > 0 && delayMs > 0) return;
      if (!session.isReleased && clock.now() < session.expiresAtMs)
        await this.#waitForTasks(session);
      // The last batch gets time to finish, because the backend forgets its outcome when the session ends.
      const { sending } = session.batches;
      if (sending)
        await abortable(
          waitAtMost(inBackground(clock), ttlMs / 4, sending),
          this.#closing.signal,
        ).catch(() => {});
      await requests.retry((signal) => backend.end(id, signal), closed, { ttlMs });
    } catch {
      // The session expires by itself.
    } finally {
      session.batches.abandon(this.#closing.signal.reason ?? session.signal.reason);
    }
  }
}

/** Errors: `invalid-argument`. */
export function parseTtl(ttl: Duration): number {
  const ttlMs = Math.ceil(parseDurationStrict(ttl, 'ttl'));
  if (ttlMs > 0 && ttlMs <= TTL_MS_MAX) return ttlMs;
  throw invalidArgument('ttl: expected more than 0, and less than 285 years');
}

export function closedError(): HoldfastError {
  return new HoldfastError('closed', 'the client was closed (a shutdown, or a missing `await`)');
}
