/**
 * Shares the server's time between tenants, so that a tenant with many requests does not delay the
 * others.
 *
 * Each tenant has a share of the time that it can use at any moment, so a tenant with few requests
 * never waits. A tenant that has used up its share waits while other tenants are active. Waiting
 * requests run in rounds, every 50 ms. First each tenant spends its share on short requests, so that
 * its queue empties after a burst. Then the tenants take turns for another millisecond of work. The
 * writes of a round are synced to the disk together, and between two rounds the disk is free for others.
 *
 * A request cannot be interrupted. The longer it blocks the event loop, the more requests it
 * delays, and each of them for longer. So its tenant then pauses, for a time that grows with the
 * square of the time it blocked the loop.
 */
import { onAbort } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { abortError, HoldfastError } from '../../model/errors.ts';

/** Share of the server's time that each tenant can use without waiting. */
const SHARE = 0.1;
/** Unused time that a tenant can save up. */
const CREDIT_MS_MAX = 5;
/** Limit of the debt of a tenant that uses the server alone. The tenant pays off this debt in one second. */
const DEBT_ALONE_MS_MAX = 100;
/**
 * The debt limit while other tenants are active. It is higher, because a tenant can start several costly requests
 * together.
 */
const DEBT_MS_MAX = 2_000;
const ROUND_MS = 50;
/** Work in each round. */
const ROUND_WORK_MS = 1;
/** A tenant counts as active for this time after a request. Most tenants renew their leases at shorter intervals. */
const ACTIVE_MS = 60_000;
/** Waiting requests of one tenant. Further ones are refused. */
const WAITING_MAX = 1_024;

/** The weight of the last request in a moving average. */
const RESULT_WEIGHT = 0.25;

/** Longest pause of a tenant after a costly request. */
const PAUSE_MS_MAX = 2_000;

interface Waiting {
  readonly costMs: number;
  readonly begin: () => void;
  readonly refuse: (error: HoldfastError) => void;
}

export class FairQueue {
  readonly #clock: Clock;
  /** Tenants with waiting requests, the next one first. */
  readonly #waiting: TenantQueue[] = [];
  #workLeftMs = 0;
  #cancelRound: (() => void) | undefined;
  #last: TenantQueue | undefined;
  #lastAtMs = Number.NEGATIVE_INFINITY;
  /** Time of the last request of a tenant other than `#last`. */
  #otherAtMs = Number.NEGATIVE_INFINITY;
  #closed = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  addTenant(): TenantQueue {
    return new TenantQueue(this);
  }

  now(): number {
    return this.#clock.now();
  }

  /** Records that a tenant is active, so that others wait for their turn. */
  markActive(tenant: TenantQueue): void {
    if (tenant !== this.#last) {
      this.#otherAtMs = this.#lastAtMs;
      this.#last = tenant;
    }
    this.#lastAtMs = this.#clock.now();
  }

  isAlone(tenant: TenantQueue): boolean {
    const otherAtMs = tenant === this.#last ? this.#otherAtMs : this.#lastAtMs;
    return this.#clock.now() - otherAtMs > ACTIVE_MS;
  }

  enqueue(tenant: TenantQueue, waiting: Waiting): void {
    if (this.#closed) waiting.refuse(shuttingDown());
    else if (tenant.waiting.length >= WAITING_MAX) waiting.refuse(tooMany());
    else {
      tenant.waiting.push(waiting);
      if (tenant.waiting.length === 1) this.#waiting.push(tenant);
      this.#cancelRound ??= this.#scheduleRound();
    }
  }

  /** Removes a request whose call has ended. */
  drop(tenant: TenantQueue, waiting: Waiting): void {
    const at = tenant.waiting.indexOf(waiting);
    if (at < 0) return;
    tenant.waiting.splice(at, 1);
    if (tenant.waiting.length === 0) this.#waiting.splice(this.#waiting.indexOf(tenant), 1);
  }

  /**
   * Takes `ms` from the work left in the round. A negative number gives it back. If `ms` exceeds the work left, only
   * this tenant pays for the excess: it misses the rounds that the excess would have taken.
   */
  charge(tenant: TenantQueue, ms: number): void {
    const excessMs = ms - this.#workLeftMs;
    this.#workLeftMs = Math.max(0, -excessMs);
    if (excessMs <= 0) return;
    const now = this.#clock.now();
    const pausedMs =
      Math.max(0, tenant.pausedUntilMs - now) + (excessMs / ROUND_WORK_MS) * ROUND_MS;
    tenant.pausedUntilMs = now + Math.min(PAUSE_MS_MAX, pausedMs);
  }

  /** Refuses all waiting requests. */
  close(): void {
    this.#closed = true;
    this.#cancelRound?.();
    for (const tenant of this.#waiting.splice(0)) {
      for (const { refuse } of tenant.waiting.splice(0)) refuse(shuttingDown());
    }
  }

  #scheduleRound(): () => void {
    return this.#clock.wakeAt(this.#clock.now() + ROUND_MS, () => this.#runRound());
  }

  #runRound(): void {
    const now = this.#clock.now();
    for (const tenant of [...this.#waiting]) {
      for (const waiting of tenant.withinShare()) {
        this.drop(tenant, waiting);
        waiting.begin();
      }
    }
    this.#workLeftMs = ROUND_WORK_MS;
    for (let tenant = this.#takeNext(now); tenant; tenant = this.#takeNext(now)) {
      const { costMs, begin } = tenant.waiting.shift()!;
      if (tenant.waiting.length > 0) this.#waiting.push(tenant);
      this.charge(tenant, costMs);
      begin();
    }
    this.#cancelRound = this.#waiting.length > 0 ? this.#scheduleRound() : undefined;
  }

  /** Removes and returns the first tenant that may run a request now. */
  #takeNext(nowMs: number): TenantQueue | undefined {
    const mayRun = (tenant: TenantQueue): boolean =>
      (this.#workLeftMs > 0 && tenant.pausedUntilMs < nowMs) || this.isAlone(tenant);
    const at = this.#waiting.findIndex(mayRun);
    return at < 0 ? undefined : this.#waiting.splice(at, 1)[0];
  }
}

/** The waiting requests of one tenant, and the time that it has used. */
export class TenantQueue {
  readonly waiting: Waiting[] = [];
  pausedUntilMs: number = Number.NEGATIVE_INFINITY;
  readonly #fairQueue: FairQueue;
  /** Negative if the tenant has saved up time. */
  #debtMs = 0;
  #atMs = Number.NEGATIVE_INFINITY;
  /** The moving average of the cost beyond the estimate, for example of transactions that read many keys. */
  #resultMs = 0;

  constructor(fairQueue: FairQueue) {
    this.#fairQueue = fairQueue;
  }

  /**
   * The first waiting requests that fit into the tenant's share. A costly request must wait for a turn, because it
   * would delay other tenants.
   */
  withinShare(): readonly Waiting[] {
    let debtMs = this.#currentDebtMs();
    const end = this.waiting.findIndex(({ costMs }) => {
      const expectedMs = costMs + this.#resultMs;
      if (debtMs > 0 || expectedMs > ROUND_WORK_MS) return true;
      debtMs += expectedMs;
      return false;
    });
    return this.waiting.slice(0, end < 0 ? undefined : end);
  }

  /** Runs `work` at once, or when it is the tenant's turn. */
  run<T>(costMs: number, work: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    const fairQueue = this.#fairQueue;
    fairQueue.markActive(this);
    const isWithinShare = this.waiting.length === 0 && this.#currentDebtMs() <= 0;
    const begin = (): Promise<T> => {
      this.#debtMs = this.#currentDebtMs() + costMs;
      return work();
    };
    if (isWithinShare || fairQueue.isAlone(this)) return begin();
    if (signal?.aborted) return Promise.reject(abortError(signal, 'rejected'));
    return new Promise((resolve, reject) => {
      const waiting: Waiting = {
        costMs,
        begin: () => {
          removeListener?.();
          resolve(begin());
        },
        refuse: (error) => {
          removeListener?.();
          reject(error);
        },
      };
      const removeListener =
        signal &&
        onAbort(signal, () => {
          fairQueue.drop(this, waiting);
          reject(abortError(signal, 'rejected'));
        });
      fairQueue.enqueue(this, waiting);
    });
  }

  /** Adds to the time that the tenant has used. A negative number gives time back. */
  charge(ms: number): void {
    this.#debtMs += ms;
    // A tenant with waiting requests runs only in rounds, unless it is alone.
    if (this.waiting.length > 0) this.#fairQueue.charge(this, ms);
  }

  /** Call this after each request, with the cost of its result. Pauses the tenant if that blocked the event loop for too long. */
  finished(ms: number): void {
    this.#resultMs += (ms - this.#resultMs) * RESULT_WEIGHT;
    if (ms <= ROUND_WORK_MS || this.#currentDebtMs() <= 0) return;
    const pauseMs = Math.min(
      PAUSE_MS_MAX,
      ((ms * ms) / ROUND_WORK_MS) * (ROUND_MS / ROUND_WORK_MS),
    );
    this.pausedUntilMs = Math.max(this.pausedUntilMs, this.#fairQueue.now() + pauseMs);
  }

  #currentDebtMs(): number {
    const now = this.#fairQueue.now();
    const mostMs = this.#fairQueue.isAlone(this) ? DEBT_ALONE_MS_MAX : DEBT_MS_MAX;
    const debtMs = Math.min(mostMs, this.#debtMs) - (now - this.#atMs) * SHARE;
    this.#debtMs = Math.max(-CREDIT_MS_MAX, debtMs);
    this.#atMs = now;
    return this.#debtMs;
  }
}

function shuttingDown(): HoldfastError {
  return new HoldfastError('unavailable', 'the server is shutting down; the request was refused');
}

function tooMany(): HoldfastError {
  return new HoldfastError(
    'resource-exhausted',
    `${WAITING_MAX} requests of this tenant are already waiting; the request was refused`,
  );
}
