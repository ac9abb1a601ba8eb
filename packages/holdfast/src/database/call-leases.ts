/**
 * Takes a call's leases in step with the connection pool. If the pool doesn't provide a connection soon, the call gives its
 * leases up and waits for the pool first, so that an overloaded replica can't block the healthy ones.
 */

import type { RunningCallback } from '../client/nesting.ts';
import type { LockGrant } from '../guard/grants/verified-grant.ts';
import type { Database } from './database.ts';
import { noSlotError } from './errors.ts';
import { type CallLimits, Leases } from './leases.ts';
import { ConnectionDeadline } from './pool/connection-deadline.ts';
import type { Slot } from './pool/share.ts';
import { choosePatienceMs } from './pool/spare.ts';
import { WAIT_MS } from './transaction.ts';

/**
 * How long to keep a reserved pool slot while waiting for the lock. The time grows with each missed
 * deadline, so that the call eventually has a slot and the lock at once.
 */
const KEEP_SLOT_MS = [0, 4_000, 16_000];

interface Caller extends CallLimits {
  readonly database: Database;
  readonly running: RunningCallback;
  readonly signal: AbortSignal;
}

export interface TakenLeases {
  readonly grants: readonly LockGrant[];
  /**
   * Undefined if there's no time left to start over. In that case, the transaction's own short
   * timeout applies.
   */
  readonly deadline: ConnectionDeadline | undefined;
}

export class CallLeases {
  readonly #call: Caller;
  readonly #leases: Leases;
  #released: Promise<unknown> | undefined;
  #deadline: ConnectionDeadline | undefined;
  /** How many deadlines in a row the call has missed. */
  #misses = 0;
  /** How long the call has waited for connections so far, and how long the pool took to provide the last one. */
  #poolWaitMs = 0;
  #connectMs = 0;

  constructor(call: Caller) {
    this.#call = call;
    this.#leases = new Leases(call.database, call.running);
  }

  /** Acquires the leases. The caller must call `end` on the returned deadline. */
  async take(names: readonly string[]): Promise<TakenLeases> {
    this.#countMiss();
    let slot: Slot | undefined;
    try {
      // Start waiting for the pool before an earlier release completes, so that the lock's next holder sees the backlog.
      slot = await this.#reserveIfBehind(names);
      await this.#released;
      const grants = await this.#leases.take(names, this.#call, this.#call.signal);
      this.#deadline = this.#startDeadline(slot);
      return { grants, deadline: this.#deadline };
    } catch (error) {
      slot?.release();
      throw error;
    }
  }

  /** Releases the leases. Never rejects. */
  release(): Promise<unknown> {
    this.#released = Promise.all([this.#released, this.#leases.release(this.#call.options.signal)]);
    return this.#released;
  }

  inHoldSpan<T>(run: () => T): T {
    return this.#leases.inHoldSpan(run);
  }

  #countMiss(): void {
    const missed = this.#deadline?.isMissed ? this.#deadline : undefined;
    this.#deadline = undefined;
    this.#misses = missed ? this.#misses + 1 : 0;
    if (!missed) return;
    this.#poolWaitMs += missed.waitMs;
    if (this.#call.waitMs === undefined && this.#poolWaitMs >= WAIT_MS) throw noSlotError();
  }

  /** While the pool is behind, a call waits for its connection first and takes its leases afterward. */
  async #reserveIfBehind(names: readonly string[]): Promise<Slot | undefined> {
    const { database, waitMs, isDefaultWait, signal } = this.#call;
    const { pool, clock } = database;
    const isRetry = this.#misses > 0;
    if (waitMs === 0 || !(isRetry || pool.isBehind)) return undefined;
    const sinceMs = clock.now();
    const slot = await pool.reserve(database, {
      name: names.join('", "'),
      isRetry,
      hasTimeout: !isDefaultWait,
      waitMs: waitMs ?? Math.max(0, WAIT_MS - this.#poolWaitMs),
      signal,
      timeoutError: noSlotError,
    });
    this.#poolWaitMs += clock.now() - sinceMs;
    this.#connectMs = slot.connectMs;
    pool.keepFor(slot, KEEP_SLOT_MS[this.#misses] ?? KEEP_SLOT_MS.at(-1)!);
    return slot;
  }

  #startDeadline(slot: Slot | undefined): ConnectionDeadline | undefined {
    if (this.#call.waitMs === 0 && !slot) return undefined;
    const { pool } = this.#call.database;
    const patienceMs = choosePatienceMs(this.#connectMs);
    // If the pool is already stalled, a long line of waiters must not each hold the lock for the full time.
    const elapsedMs = slot && pool.isGranted(slot) ? 0 : Math.min(pool.stalledMs, patienceMs);
    return new ConnectionDeadline({ patienceMs, elapsedMs, slot }).start();
  }
}
