/**
 * Manages a client's sessions, one for each TTL in use. Sessions are opened on demand and closed
 * when idle, so a client that doesn't hold any locks doesn't send any requests.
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
  /**
   * How long this client's locks stay held after it crashes or loses its connection. Defaults to 10
   * seconds.
   */
  readonly ttl?: Duration | undefined;
  /**
   * The maximum difference in clock speed between this process and the backend. Defaults to 0.05
   * (5%).
   */
  readonly drift?: number | undefined;
  /** A health check. The client only renews its locks while the check passes. */
  readonly health?: HealthCheck | undefined;
  /** Kills the process if its event loop is blocked past a lock's deadline. Defaults to false. */
  readonly watchdog?: boolean | undefined;
}

export interface SessionTerms {
  /** The session's TTL. Defaults to the client's TTL. */
  readonly ttl?: Duration | undefined;
  /** The lock delay, which is how long the backend keeps the session after its TTL. */
  readonly delayMs?: number | undefined;
}

/**
 * A session that isn't renewed in the background. It's for lock requests and records that must
 * outlive this process.
 */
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
/** About 285 years, which is etcd's limit. */
export const TTL_MS_MAX = 9e12;
/** `close` waits at most this long for `lastWrites`, because it needs the rest of its time to end the sessions. */
const LAST_WRITES_MS_MAX = 500;
/**
 * Caps the number of idle sessions, because each TTL needs its own session and an application might
 * compute a different TTL for every call.
 */
const IDLE_SESSIONS_MAX = 7;

export class Sessions {
  /** Writes that `close` makes before it ends the sessions. */
  readonly lastWrites: Set<() => Promise<void>> = new Set();
  /** The witness leases that `close` must release. Each stays here until its release finishes. */
  readonly #leases = new Set<Certification>();
  readonly #context: SessionContext;
  readonly #options: SessionOptions;
  /** The client's TTL, for calls that don't specify one. */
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
   * Returns a session for a lock request. An unhealthy process waits here, so that it doesn't
   * reacquire a lock it just lost.
   */
  async forLockRequest({ ttl, delayMs = 0 }: SessionTerms, signal: AbortSignal): Promise<Session> {
    const ttlMs = ttl === undefined ? this.ttlMs : parseTtl(ttl);
    if (this.#health) await this.#health.waitUntilPassing(ttlMs, signal);
    // A request with a lock delay gets its own session, because the delay applies to every lock on
    // the session.
    const isSeparate = delayMs > 0 || this.#context.backend.properties.hasSessionPerLockRequest;
    const key = isSeparate ? `lock-request ${++this.#separateLockRequests}` : `${ttlMs}`;
    const session = this.#find(key) ?? (await this.#open({ key, ttlMs, delayMs }, signal));
    if (session.backendId === undefined) this.#warnOfMissingName();
    return session;
  }

  /**
   * Returns a session for a write. It first waits for batches that are still in flight on lost
   * sessions, so that they can't be applied after the write.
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
   * Opens a session that isn't renewed, with `by` as the holder of its locks. Once a `send` fails,
   * the session can't send anything else.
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

  /**
   * Ends an unrenewed session. It keeps retrying for up to the session's TTL, even if the client
   * closes in the meantime.
   */
  endUnrenewed({ id, ttlMs }: Pick<OpenedSession, 'id' | 'ttlMs'>): Promise<void> {
    const { backend, requests, clock } = this.#context;
    return requests.inClientContext(async () => {
      const limit = abortAfter(inBackground(clock), ttlMs, undefined);
      await requests.retry((signal) => backend.end(id, signal), limit.signal).catch(() => {});
      limit.unlink();
    });
  }

  /**
   * Registers a witness lease for `close` to release. Throws `closed` if the client is already
   * closing.
   */
  releaseAtClose(lease: Certification): void {
    this.#closing.signal.throwIfAborted();
    this.#leases.add(lease);
    onAbort(lease.ended, () => void lease.release().then(() => this.#leases.delete(lease)));
  }

  /**
   * Drops idle sessions without telling the backend. They don't hold anything, so they can just
   * expire.
   */
  dropIdle(): void {
    for (const session of this.#live.values()) {
      if (!session.isIdle) continue;
      this.#dropped.add(session);
      session.lose('closed', 'The session was idle.');
    }
  }

  /** Closes all sessions, and resolves once the backend confirms it. */
  async close(): Promise<void> {
    this.#closing.abort(closedError());
    if (this.lastWrites.size > 0) {
      const writes = Promise.allSettled([...this.lastWrites].map((write) => write()));
      await waitAtMost(this.#context.clock, LAST_WRITES_MS_MAX, writes);
    }
    for (const session of this.#live.values()) session.lose('closed', 'The session was closed.');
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
      session.lose('closed', 'The session was closed.');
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

  /**
   * Closes excess idle sessions. It also waits briefly for lost sessions to be removed, because
   * their lock requests would block new ones.
   */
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
      session.lose('closed', 'The session was idle.');
    if (ends.length > 0)
      await waitAtMost(inBackground(clock), Math.min(ttlMs / 10, 1_000), Promise.all(ends));
  }

  #warnOfMissingName(): void {
    if (this.#hasWarnedOfName) return;
    this.#hasWarnedOfName = true;
    const text =
      "This client's grants have no backend ID, so guards can't detect tokens from a different lock backend. Give this user read access to the .holdfast/backend-id key. If that key doesn't exist yet, take one lock as a user who can write it.";
    this.#context.log('warn', text, { key: '.holdfast/backend-id' });
  }

  /**
   * Asks the backend for a new session. Retries are paced by `patienceMs` instead of the session's
   * TTL.
   */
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
   * Gives the callbacks on a lost session the rest of the TTL to stop. Returns early if they
   * release their locks or the client closes.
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
   * Ends a lost session on the backend. Waiting for it to expire could take longer, because a
   * backend restart may have reset the TTL.
   */
  async #end(session: Session, delayMs: number): Promise<void> {
    const { backend, requests, clock, closed } = this.#context;
    const { id, ttlMs } = session;
    try {
      // Never cut a lock delay short.
      if (session.grants > 0 && delayMs > 0) return;
      if (!session.isReleased && clock.now() < session.expiresAtMs)
        await this.#waitForTasks(session);
      // Give the last batch time to finish, because the backend discards its outcome along with the
      // session.
      const { sending } = session.batches;
      if (sending)
        await abortable(
          waitAtMost(inBackground(clock), ttlMs / 4, sending),
          this.#closing.signal,
        ).catch(() => {});
      await requests.retry((signal) => backend.end(id, signal), closed, { ttlMs });
    } catch {
      // If we can't end the session, it expires on its own.
    } finally {
      session.batches.abandon(this.#closing.signal.reason ?? session.signal.reason);
    }
  }
}

/** Converts a TTL to milliseconds. Throws `invalid-argument` if it's malformed or out of range. */
export function parseTtl(ttl: Duration): number {
  const ttlMs = Math.ceil(parseDurationStrict(ttl, 'ttl'));
  if (ttlMs > 0 && ttlMs <= TTL_MS_MAX) return ttlMs;
  throw invalidArgument('ttl: expected a duration greater than 0 and less than 285 years');
}

export function closedError(): HoldfastError {
  return new HoldfastError(
    'closed',
    "The client was closed. If you aren't shutting down, look for a missing `await`.",
  );
}
