/**
 * A session: one lease, its renewals, and everything that is held on it.
 *
 * The holder stops before the lease expires. Its deadline is the time at which the last confirmed renewal was *sent*,
 * plus the TTL, minus a margin for clock drift. The authority counts from the time at which it handled that renewal. `alive`
 * reads the clock, because a blocked event loop runs no timers. A late confirmation does not revive a lost session.
 */

import { backOff } from '../../base/backoff.ts';
import { UnorderedSet } from '../../base/collections/unordered-set.ts';
import { parseDuration } from '../../model/duration.ts';
import {
  HoldfastError,
  invalidArgument,
  type LossReason,
  withOutcome,
} from '../../model/errors.ts';
import { leaseHex } from '../../kv/model/lease.ts';
import type { Header, LeaseId, Operation, TxnResult } from '../../kv/model/transaction.ts';
import {
  ANSWER_MS_MAX,
  type Authority,
  type Identity,
  isTransient,
  noAnswerError,
} from '../recipes/authority/authority.ts';
import { type Interruption, TRY_TIMEOUT_MS, withTimeout } from '../limits.ts';
import type { Log } from '../log.ts';
import { SharedTimeout } from '../shared-timeout.ts';
import { type Attempt, Attempts } from './attempt.ts';
import { ClaimMonitor, type ForcedRelease, type Holding, isReleased } from './claim-monitor.ts';
import { DelayLeases } from './delay-leases.ts';
import { isHealthy } from './health.ts';
import { type SessionOptions, TTL_MS_DEFAULT, validateDrift } from './options.ts';
import { lostInFlight, Requests } from './requests.ts';
import { type OpenedLease, openLease, revokeLeases } from './session-lease.ts';
import type { DeadlineGuard } from './watchdog.ts';

/** A confirmed renewal. */
export interface Renewal {
  /** The time that was left until the deadline of the holder. */
  readonly leftMs: number;
  /** Less than a third of the TTL was left, because renewals failed or the event loop was blocked. */
  readonly late: boolean;
}

/** The most renewals in flight. More would not help while the authority does not answer. */
const RENEWALS_MAX = 4;
/**
 * How long `close` waits for the `beforeRevoke` writes: enough even on a slow network. The revocation matters more, and
 * needs the rest of the time.
 */
const LAST_WRITES_MS_MAX = 100;
/** The times between renewals, and between the retries of one, as parts of the TTL. */
const USUAL = { renew: 1 / 3, retry: 1 / 10 };
const FREQUENT = { renew: 1 / 10, retry: 1 / 20 };

export class Session implements AsyncDisposable {
  readonly id: LeaseId;
  readonly leaseHex: string;
  readonly ttlMs: number;
  readonly authority: Authority;
  /** Identifies the authority to guards. Absent if the client may not read it. */
  readonly authorityName: string | undefined;
  readonly identity: Identity;
  readonly log: Log;
  readonly #options: SessionOptions;
  readonly #watchdog: DeadlineGuard | undefined;
  readonly #drift: number;
  readonly #lagMsMax: number;
  readonly #controller = new AbortController();
  readonly #listeners = new Set<(error: HoldfastError) => void>();
  readonly #renewalListeners = new Set<(renewal: Renewal) => void>();
  readonly #holdings = new UnorderedSet<Holding>();
  readonly #requests: Requests;
  readonly #attempts: Attempts;
  readonly #delayLeases: DelayLeases;
  readonly #claimMonitor: ClaimMonitor;
  /** The era of the authority when the session was opened. The session ends when the era rises. */
  readonly era: number;
  /** See `Header.tokenOffset`. */
  readonly tokenOffset: number;
  /** Limits the time for which a release waits for its answer. */
  readonly releaseTimeout: SharedTimeout;
  /** The number of calls of recipes in progress. */
  activeCalls = 0;
  #deadlineMs = 0;
  #lost: HoldfastError | undefined;
  #renewals = 0;
  #intervals = USUAL;
  #renewalDueMs = 0;
  #cancelRenewal = (): void => {};
  #cancelDeadline = (): void => {};
  #problem: 'unhealthy' | 'unreachable' | undefined;
  #closing: Promise<void> | undefined;

  private constructor(
    authority: Authority,
    options: SessionOptions,
    { grant, authorityName, sentAtMs }: OpenedLease,
    watchdog: DeadlineGuard | undefined,
  ) {
    this.authority = authority;
    this.authorityName = authorityName;
    this.#options = options;
    this.#watchdog = watchdog;
    this.identity = options.identity;
    this.id = grant.id;
    this.leaseHex = leaseHex(grant.id);
    this.ttlMs = grant.ttlMs;
    this.era = grant.header.era;
    this.tokenOffset = grant.header.tokenOffset ?? 0;
    this.log = options.log;
    if (options.wasUnhealthy) this.#problem = 'unhealthy';
    this.#drift = validateDrift(options);
    this.#lagMsMax = parseDuration(options.health?.loopLag ?? Number.MAX_SAFE_INTEGER, 'loopLag');
    this.releaseTimeout = new SharedTimeout(authority.clock, TRY_TIMEOUT_MS);
    this.#delayLeases = new DelayLeases(authority, grant.ttlMs);
    this.#claimMonitor = new ClaimMonitor(this);
    this.#requests = new Requests(this.authority.clock);
    this.#attempts = new Attempts(this);
    this.#extendDeadline(sentAtMs, grant.ttlMs);
    this.#scheduleRenewal(sentAtMs + this.#renewEveryMs());
    this.#armDeadline();
  }

  /** Tries once, for at most half of the TTL. Errors: `unavailable`. */
  static async open(authority: Authority, options: SessionOptions): Promise<Session> {
    const ttlMs = parseDuration(options.ttl ?? TTL_MS_DEFAULT, 'ttl');
    if (ttlMs <= 0) throw invalidArgument('ttl: must be more than 0');
    validateDrift(options);
    const opened = await openLease(authority, ttlMs, options.log);
    return new Session(authority, options, opened, await options.startWatchdog?.());
  }

  /** Whether the deadline has not passed. Reads the clock. */
  get alive(): boolean {
    return this.#checkLoss() === undefined;
  }

  /** Milliseconds until the deadline. Each renewal extends it. */
  get remainingMs(): number {
    return this.alive ? this.#deadlineMs - this.authority.clock.now() : 0;
  }

  /** Aborts at the deadline at the latest, with a `session-lost` error that contains the reason. */
  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  get lossReason(): LossReason | undefined {
    return this.#lost?.details.reason;
  }

  /** Whether the last renewal was confirmed. */
  get reachable(): boolean {
    return this.alive && this.#problem !== 'unreachable';
  }

  /** Whether the last health check failed. */
  get isUnhealthy(): boolean {
    return this.#problem === 'unhealthy';
  }

  /** Whether no call is in progress and nothing is held. */
  get idle(): boolean {
    return this.activeCalls === 0 && this.#holdings.size === 0;
  }

  /** The number of keys held on this session. */
  get holdings(): number {
    return this.#holdings.size;
  }

  /**
   * Throws `session-lost` if the session has ended. Synchronous; reads the clock. With the header of an applied write,
   * the outcome is `unknown`, and the session also ends if the authority has begun a new era.
   */
  ensureAlive(header?: Header): void {
    const lost = this.#checkLoss();
    if (lost) throw header ? lostInFlight(lost) : lost;
    if (header && isNewHistory(header, this)) throw this.abandon();
  }

  /** Calls `listener` once when the session is lost or closed. Returns a function that unsubscribes. */
  onLoss(listener: (error: HoldfastError) => void): () => void {
    if (this.#lost) listener(this.#lost);
    else this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Calls `listener` after each renewal, when `remainingMs` is that of the new deadline. */
  onRenewal(listener: (renewal: Renewal) => void): () => void {
    this.#renewalListeners.add(listener);
    return () => this.#renewalListeners.delete(listener);
  }

  /**
   * Renews more often, so that work that is stopped well before the deadline, such as a command, still survives an
   * outage of half the TTL.
   */
  renewOften(): void {
    if (this.#intervals === FREQUENT) return;
    this.#intervals = FREQUENT;
    const renewedAtMs = this.#renewalDueMs - this.ttlMs * USUAL.renew;
    this.#scheduleRenewal(renewedAtMs + this.#renewEveryMs());
  }

  /** Begins an attempt; see `attempt.ts`. `shared`: many of them may begin in one event-loop turn. */
  beginAttempt(shared = false): Attempt {
    return this.#attempts.begin(shared);
  }

  /**
   * Sends a request again until it is answered or the session ends. The request must detect whether it was
   * applied before. If the session is lost meanwhile, the outcome is unknown.
   */
  call<T>(send: () => Promise<T>, interruption?: Interruption): Promise<T> {
    return this.#requests.runWithinLimit(() => this.#call(send, interruption, 0), interruption);
  }

  /** Sends a request that ends a claim until it succeeds; see `attempt.ts`. Each claim has one function `end`. */
  sendCleanup(end: () => Promise<TxnResult>, undo: readonly Operation[] = []): Promise<TxnResult> {
    return this.#attempts.sendCleanup(end, () => this.call(end), undo);
  }

  /**
   * Ends the session because the authority may have lost a part of its history, as after a restore or a
   * failover to a replica that lagged. Released claims may exist again, and revoking the lease deletes them.
   * Returns the error to throw.
   */
  abandon(why = 'the authority has lost a part of its history'): unknown {
    const { clock } = this.authority;
    const revoke = (): void => void revokeLeases(this.authority, [Promise.resolve(this.id)]);
    // Holders get time to stop before their successors begin. `holdfast run` kills its command within that time.
    if (this.#holdings.size > 0) clock.wakeAt(clock.now() + this.ttlMs / 4, revoke, true);
    else if (!this.#lost) revoke();
    return lostInFlight(this.#lose('revoked', why));
  }

  /** Registers a held key. If the session has ended, the holding is lost immediately. */
  addHolding(holding: Holding): void {
    if (this.#lost) {
      holding.lose(this.#lost.details.reason!, this.#lost.message);
      return;
    }
    this.#holdings.add(holding);
    if (this.#holdings.size === 1) this.#extendWatchdog();
    this.#claimMonitor.add(holding);
  }

  removeHolding(holding: Holding): void {
    this.#holdings.delete(holding);
    if (this.#holdings.size === 0) this.#watchdog?.disarm();
  }

  /** Ends all holdings of a claim that was released by force. */
  endClaim(release: ForcedRelease): void {
    for (const holding of this.#holdings) {
      if (isReleased(holding, release)) holding.lose('broken', release.message);
    }
  }

  /** The lease of a lock-delay. It outlives the session by at least `delayMs`. */
  delayLease(delayMs: number): Promise<LeaseId> {
    return this.#delayLeases.get(delayMs);
  }

  /** Revokes the lease, which deletes all claims. Idempotent. Takes at most a second without an answer. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Closes a lost session, because its lease may live on if the authority was restarted. Before the TTL has passed, the
   * close is deferred to the background, because work that was told to stop may need the remaining time.
   */
  async closeExpired(): Promise<void> {
    const { clock } = this.authority;
    const expiryMs = this.#deadlineMs + this.ttlMs * this.#drift;
    if (clock.now() >= expiryMs) await this.close();
    else clock.wakeAt(expiryMs, () => void this.close(), true);
  }

  async #close(): Promise<void> {
    // The work under a grant that was not released may still run, so its lock-delay must run its full time.
    const inUse = [...this.#holdings].flatMap(({ delayLease }) => delayLease ?? []);
    const delayLeases = this.alive ? this.#delayLeases.except(inUse) : [];
    const lastWrites = [...this.#holdings].flatMap(({ beforeRevoke }) => beforeRevoke?.() ?? []);
    this.#lose('closed', 'the session was closed');
    const { clock } = this.authority;
    const written = withTimeout(clock, Promise.allSettled(lastWrites), LAST_WRITES_MS_MAX);
    await revokeLeases(this.authority, [written.then(() => this.id), ...delayLeases]);
  }

  /** Nearly every request of a recipe passes through here, so this creates as few promises as possible. */
  #call<T>(
    send: () => Promise<T>,
    interruption: Interruption | undefined,
    attempt: number,
  ): Promise<T> {
    try {
      const startedAtMs = this.#aliveAt();
      interruption?.throwIfInterrupted();
      const retry = (error: unknown): Promise<T> =>
        this.#retryCall(error, send, interruption, attempt);
      if (!interruption) return this.#requests.send(send, startedAtMs, retry);
      return interruption.race(this.#requests.send(send, startedAtMs)).catch(retry);
    } catch (error) {
      return Promise.reject(attempt > 0 ? lostInFlight(error) : error);
    }
  }

  async #retryCall<T>(
    error: unknown,
    send: () => Promise<T>,
    interruption: Interruption | undefined,
    attempt: number,
  ): Promise<T> {
    const isLeaseGone = HoldfastError.is(error, 'lease-not-found');
    if (isLeaseGone) {
      // The missing lease may be that of another holder. A renewal shows whether it is this one.
      const renewing = this.#renew({ isProbe: true });
      await (interruption ? interruption.race(renewing) : renewing);
      const lost = this.#checkLoss();
      if (lost) throw attempt > 0 ? lostInFlight(lost) : lost;
    }
    const mayRepeat = isLeaseGone ? !this.reachable : isTransient(error);
    if (interruption?.interrupted) throw error;
    // An earlier copy of the request may still have been applied.
    if (!mayRepeat) throw attempt > 0 ? withOutcome(error, 'unknown') : error;
    if (interruption) interruption.lastError = error;
    // A pause can take seconds. Its timer must not outlast the call or the session.
    const stop = new AbortController();
    const forget = this.onLoss(() => stop.abort());
    const pause = backOff(this.authority, attempt, this.ttlMs / 10, stop.signal).catch(() => {});
    await (interruption ? interruption.race(pause) : pause).finally(() => {
      forget();
      stop.abort();
    });
    const again = (): Promise<T> => this.#call(send, interruption, attempt + 1);
    return await this.#requests.runWithinLimit(again, interruption);
  }

  #send<T>(send: () => Promise<T>): Promise<T> {
    return this.#requests.send(send, this.authority.clock.now());
  }

  #renewEveryMs(): number {
    return this.ttlMs * this.#intervals.renew * (0.85 + this.authority.random.next() * 0.15);
  }

  #retryEveryMs(): number {
    return this.ttlMs * this.#intervals.retry * (0.75 + this.authority.random.next() * 0.25);
  }

  #scheduleRenewal(atMs: number): void {
    this.#cancelRenewal();
    if (this.#lost) return;
    // After a slow answer, `atMs` may already have passed. That must not count as event-loop lag.
    this.#renewalDueMs = Math.max(atMs, this.authority.clock.now());
    this.#cancelRenewal = this.authority.clock.wakeAt(atMs, () => void this.#onRenewalDue(), true);
  }

  async #onRenewalDue(): Promise<void> {
    const now = this.authority.clock.now();
    const lagMs = now - this.#renewalDueMs;
    if (this.#checkLoss()) return;
    this.#scheduleRenewal(now + this.#retryEveryMs());
    this.#requests.failOverdue(Math.min(ANSWER_MS_MAX, this.ttlMs / 3), noAnswerError);
    if (this.#renewals >= RENEWALS_MAX) return;
    this.#renewals++;
    try {
      const check = () => isHealthy(this.authority.clock, this.#options.health, this.ttlMs);
      if (lagMs > this.#lagMsMax || !(await check())) this.#problem = 'unhealthy';
      else await this.#renew();
    } finally {
      this.#renewals--;
    }
  }

  /** A probe has passed no health check, so it does not extend the deadline. */
  async #renew({ isProbe = false } = {}): Promise<void> {
    try {
      await this.#delayLeases.renew((id) => this.#send(() => this.authority.engine.keepAlive(id)));
      const sentAtMs = this.authority.clock.now();
      const { ttlMs, header } = await this.#send(() => this.authority.engine.keepAlive(this.id));
      // The session was lost while the renewal was in flight.
      if (this.#checkLoss()) return;
      if (isNewHistory(header, this)) {
        this.abandon();
        return;
      }
      if (isProbe) return;
      this.#problem = undefined;
      const leftMs = this.remainingMs;
      this.#extendDeadline(sentAtMs, Math.min(ttlMs, this.ttlMs));
      this.#notify(this.#renewalListeners, { leftMs, late: leftMs < this.ttlMs / 3 });
      this.#scheduleRenewal(sentAtMs + this.#renewEveryMs());
      void this.#attempts.retryFailedEnds();
      void this.#claimMonitor.checkKeys(this.#holdings, (request) => this.#send(request));
    } catch (error) {
      this.#problem = 'unreachable';
      if (HoldfastError.is(error, 'lease-not-found') && !this.#checkLoss()) {
        this.#lose('revoked', 'the lease is gone from the authority');
      }
    }
  }

  #extendDeadline(sentAtMs: number, ttlMs: number): void {
    const deadlineMs = sentAtMs + ttlMs * (1 - this.#drift);
    if (deadlineMs <= this.#deadlineMs) return;
    this.#deadlineMs = deadlineMs;
    if (this.#holdings.size > 0) this.#extendWatchdog();
  }

  #extendWatchdog(): void {
    this.#watchdog?.extend(this.#deadlineMs - this.authority.clock.now());
  }

  #armDeadline(): void {
    const check = (): unknown => this.#checkLoss() ?? this.#armDeadline();
    // The timers of sessions do not keep the process running.
    this.#cancelDeadline = this.authority.clock.wakeAt(this.#deadlineMs, check, true);
  }

  /** Returns the error if the session is lost. Reads the clock. */
  #checkLoss(now: number = this.authority.clock.now()): HoldfastError | undefined {
    if (this.#lost) return this.#lost;
    return now < this.#deadlineMs ? undefined : this.#loseAtDeadline(now);
  }

  /** Returns the current time. Throws `session-lost` if the session has ended. */
  #aliveAt(): number {
    const now = this.authority.clock.now();
    const lost = this.#checkLoss(now);
    if (lost) throw lost;
    return now;
  }

  /** Ends the session after its deadline, and determines the reason. */
  #loseAtDeadline(now: number): HoldfastError {
    if (now - this.#renewalDueMs > this.ttlMs / 4) {
      return this.#lose(
        'suspended',
        'the event loop was blocked, or the process or machine was suspended, past the deadline',
      );
    }
    if (this.#problem === 'unhealthy') {
      return this.#lose('unhealthy', 'the process was not healthy, so the lease was not renewed');
    }
    if (this.#problem === 'unreachable' || this.#renewals > 0) {
      return this.#lose('unreachable', 'the authority did not confirm a renewal in time');
    }
    return this.#lose('expired', 'the lease expired');
  }

  #lose(reason: LossReason, message: string): HoldfastError {
    if (this.#lost) return this.#lost;
    const lost = new HoldfastError('session-lost', `session ${this.leaseHex}: ${message}`, {
      reason,
    });
    this.#lost = lost;
    this.#cancelRenewal();
    this.#cancelDeadline();
    void this.#watchdog?.close();
    for (const holding of this.#holdings) {
      this.#holdings.delete(holding);
      holding.lose(reason, message);
    }
    this.#controller.abort(lost);
    this.#requests.failStartedBefore(Number.POSITIVE_INFINITY, () => lostInFlight(lost));
    this.#claimMonitor.close();
    this.#notify(this.#listeners, lost);
    this.#listeners.clear();
    if (reason !== 'closed') this.log('warn', lost.message, { reason });
    return lost;
  }

  /** Catches errors, so that a broken listener affects neither the session nor other listeners. */
  #notify<T>(listeners: ReadonlySet<(event: T) => void>, event: T): void {
    for (const listener of [...listeners]) {
      try {
        listener(event);
      } catch (error) {
        this.log('error', `a listener of the session threw: ${error}`, { error });
      }
    }
  }
}

/** Two restores of one snapshot of etcd can have the same era, but their offsets differ. */
function isNewHistory({ era, tokenOffset = 0 }: Header, session: Session): boolean {
  return era > session.era || (era === session.era && tokenOffset !== session.tokenOffset);
}
