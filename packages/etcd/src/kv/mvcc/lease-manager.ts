/**
 * Grants, renews, and revokes a store's leases, and deletes expired leases along with their keys.
 */

import { type Clock, HoldfastError } from 'holdfast';
import { invalidArgument, type Random } from 'holdfast/backend';
import { crc32c, type TableReader, utf8 } from 'holdfast/internal';
import type { CallOptions } from '../contract.ts';
import { LEASE_ID_MAX, LEASE_TTL_MS_MAX, randomLeaseId } from '../model/lease.ts';
import type { LeaseId, Revision } from '../model/transaction.ts';
import { checkLease } from './check.ts';
import {
  type ClockReading,
  decodeLease,
  encodeLease,
  LEASES_END,
  LEASES_START,
  leaseKey,
  leaseOfKey,
} from './layout.ts';
import { type Lease, LeaseTable } from './lease-table.ts';
import type { Committer } from './write/committer.ts';
import { leaseNotFound, type Writer } from './write/writer.ts';

/** The most leases that one sweep ends. The event loop runs before the next sweep. */
const SWEEP_LEASES = 1_000;
/**
 * If a timer is later than this, the process was stopped or blocked, and renewals may not have been read yet.
 */
const LATE_MS = 20;
/**
 * After a late timer, expiry is postponed by the timer's delay, within these bounds, so that waiting renewals are read
 * first.
 */
const GRACE_MS_MIN = 100;
const GRACE_MS_MAX = 1_000;

export interface LeaseManagerOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly ttlMsMin: number;
}

export class LeaseManager {
  readonly leases: LeaseTable = new LeaseTable();
  /** The number of leases that have expired. */
  expired = 0;
  readonly #options: LeaseManagerOptions;
  readonly #committer: () => Committer;
  #armed: { readonly atMs: number; readonly cancel: () => void } | undefined;
  #sweeping: Promise<void> | undefined;
  /** The work that remains for expired leases whose keys cannot be deleted in one revision. */
  #endingRest: Promise<unknown> = Promise.resolve();
  #closed = false;

  constructor(options: LeaseManagerOptions, committer: () => Committer) {
    this.#options = options;
    this.#committer = committer;
  }

  /** Loads the stored leases with their remaining time. Stores a countdown for each lease that has no valid one. */
  async load(table: TableReader): Promise<void> {
    const { clock } = this.#options;
    const [now, reading] = [clock.now(), readClock(clock)];
    const ending: Lease[] = [];
    const unstored: Lease[] = [];
    table.scan(LEASES_START, LEASES_END, (stored, record) => {
      const id = leaseOfKey(stored);
      const { ttlMs, remainingMs, since } = decodeLease(record);
      const passedMs = since ? elapsedMs(since, reading) : 0;
      const leftMs = Math.max(0, remainingMs - passedMs);
      const lease = this.leases.add(id, ttlMs, leftMs, now, true);
      lease.ending = leftMs === 0;
      if (lease.ending) ending.push(lease);
      else if (!since || needsNewCountdown(since, reading)) unstored.push(lease);
      return true;
    });
    for (const lease of ending) void this.#expire(lease);
    this.#arm();
    for (let i = 0; i < unstored.length; i += SWEEP_LEASES) {
      await this.#storeExpiry(unstored.slice(i, i + SWEEP_LEASES));
    }
  }

  /** Stores each lease's remaining time, unless the lease was renewed in the meantime. */
  async #storeExpiry(leases: readonly Lease[]): Promise<void> {
    const { clock } = this.#options;
    await this.#committer().submit((writer) => {
      const [now, since] = [clock.now(), readClock(clock)];
      for (const { id, ttlMs, deadlineMs, ending, renewing, mustStoreRenewal } of leases) {
        if (ending || renewing > 0 || !mustStoreRenewal) continue;
        const remainingMs = Math.max(0, Math.ceil(deadlineMs - now));
        writer.table.put(leaseKey(id), encodeLease({ ttlMs, remainingMs, since }));
      }
    });
  }

  async grant(
    request: { readonly id?: LeaseId; readonly ttlMs: number },
    admit: (writer: Writer) => void,
    call?: CallOptions,
  ): Promise<Lease> {
    const ttlMs = this.#ttl(request.ttlMs);
    checkId(request.id ?? 0n);
    return this.#committer().submit((writer) => {
      admit(writer);
      const id = request.id || this.#freeId();
      if (this.leases.taken(id)) {
        throw new HoldfastError('lease-exists', `Lease ${id.toString(16)} already exists.`);
      }
      writer.table.put(leaseKey(id), encodeLease({ ttlMs, remainingMs: ttlMs }));
      const granted = this.leases.add(id, ttlMs, ttlMs, this.#options.clock.now(), false);
      writer.afterCommit.push(() => {
        granted.durable = true;
        this.#arm();
      });
      return granted;
    }, call);
  }

  /** Renews a lease to its full TTL. */
  async keepAlive(id: LeaseId, call?: CallOptions): Promise<Lease> {
    const lease = await this.living(id);
    if (lease.ttlMs === 0) throw leaseNotFound(id);
    if (lease.mustStoreRenewal) {
      // The lease must not expire while its renewal waits behind the writes of others.
      this.leases.renew(lease, this.#options.clock.now());
      lease.renewing++;
      try {
        await this.#storeRenewal(lease, call);
      } finally {
        lease.renewing--;
      }
      await this.living(id);
    }
    this.leases.renew(lease, this.#options.clock.now());
    return lease;
  }

  /** Renews a lease synchronously. Returns `undefined` if that needs a commit, or if the lease is ending. */
  renewSync(id: LeaseId): Lease | undefined {
    const lease = this.leases.get(id);
    if (!lease || !lives(lease) || lease.mustStoreRenewal || lease.ttlMs === 0) return undefined;
    this.leases.renew(lease, this.#options.clock.now());
    return lease;
  }

  async revoke(id: LeaseId, call?: CallOptions): Promise<Revision> {
    let begun: Lease | undefined;
    try {
      const { revision, done } = await this.#committer().submit((writer) => {
        const lease = this.leases.get(id);
        if (!lease || lease.ending) throw leaseNotFound(id);
        lease.ending = true;
        begun = lease;
        return this.#end(writer, lease);
      }, call);
      return done || !begun ? revision : await this.#endAll(begun);
    } catch (error) {
      // The caller gave up, but the revocation already started and has to finish.
      if (begun) this.#endAll(begun).catch(() => {});
      throw error;
    }
  }

  /** Ends a lease in as many revisions as its keys need. */
  async #endAll(lease: Lease): Promise<Revision> {
    for (;;) {
      const ended = await this.#committer().submit((writer) => this.#end(writer, lease));
      if (ended.done) return ended.revision;
    }
  }

  /**
   * Ends a lease that has expired. Resolves after the first revision, so that a lease with millions of keys does not
   * delay the end of the others.
   */
  async #expire(lease: Lease): Promise<void> {
    try {
      const { done } = await this.#committer().submit((writer) => this.#end(writer, lease));
      if (done) return;
    } catch {
      // The store has failed, and refuses all later calls itself.
      return;
    }
    this.#endingRest = this.#endingRest.then(() => this.#endAll(lease)).catch(() => {});
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#armed?.cancel();
    await this.#sweeping;
    await this.#endingRest;
  }

  /**
   * Returns the lease, or throws if it does not exist. If the lease is ending, this waits until its end is
   * durable: before that, a power cut could bring it back, and its id is not free.
   */
  async living(id: LeaseId): Promise<Lease> {
    let lease = this.leases.get(id);
    if (lease && lives(lease)) return lease;
    // Commits are durable in order, so after one more the end of the lease is durable, too.
    if (lease) await this.#committer().submit(() => {});
    lease = this.leases.get(id);
    if (!lease || !lives(lease)) throw leaseNotFound(id);
    return lease;
  }

  #ttl(ttlMs: number): number {
    if (!Number.isFinite(ttlMs)) {
      throw invalidArgument(`${ttlMs} ms is not a valid lease TTL.`);
    }
    if (ttlMs > LEASE_TTL_MS_MAX) {
      throw new HoldfastError(
        'lease-ttl-too-large',
        `A lease TTL can't be longer than ${LEASE_TTL_MS_MAX} ms.`,
      );
    }
    return Math.max(Math.ceil(ttlMs), this.#options.ttlMsMin);
  }

  #freeId(): LeaseId {
    for (;;) {
      const id = randomLeaseId(this.#options.random);
      if (!this.leases.taken(id)) return id;
    }
  }

  async #storeRenewal(lease: Lease, call?: CallOptions): Promise<void> {
    const { id, ttlMs } = lease;
    await this.#committer().submit((writer) => {
      if (lease.ending) return;

      writer.table.put(leaseKey(id), encodeLease({ ttlMs, remainingMs: ttlMs }));
    }, call);
    lease.storedMs = ttlMs;
    lease.mustStoreRenewal = false;
  }

  #arm(): void {
    const atMs = this.leases.nextAtMs();
    if (atMs === undefined || this.#closed || this.#sweeping) return;
    if (this.#armed && this.#armed.atMs <= atMs) return;
    this.#armed?.cancel();
    const { clock } = this.#options;
    const wakeMs = Math.max(atMs, clock.now());
    const wake = (): void => {
      const lateMs = clock.now() - wakeMs;
      if (lateMs > LATE_MS) this.#sweepLater(atMs, lateMs);
      else this.#wake();
    };
    const cancel = clock.wakeAt(wakeMs, wake, true);
    this.#armed = { atMs, cancel };
  }

  /**
   * Gives leases more time after a pause of this process, because their renewals may be waiting. This happens
   * only once in a row, so that leases also end in a process that is always late.
   */
  #sweepLater(atMs: number, lateMs: number): void {
    const { clock } = this.#options;
    const graceMs = Math.min(Math.max(lateMs, GRACE_MS_MIN), GRACE_MS_MAX);
    const cancel = clock.wakeAt(clock.now() + graceMs, () => this.#wake(), true);
    this.#armed = { atMs, cancel };
  }

  #wake(): void {
    this.#armed = undefined;
    this.#sweep();
  }

  #sweep(): void {
    if (this.#sweeping) return;
    const { ended, toStore } = this.leases.due(this.#options.clock.now(), SWEEP_LEASES);
    this.expired += ended.length;
    // If the store fails, it refuses all later calls itself.
    if (toStore.length > 0) {
      this.#storeExpiry(toStore).catch(() => {});
    }
    if (ended.length === 0) {
      this.#arm();
      return;
    }
    this.#sweeping = Promise.all(ended.map((lease) => this.#expire(lease))).then(() => {
      this.#sweeping = undefined;
      this.#arm();
    });
  }

  /** Ends a lease, but not a later one with the same id. */
  #end(writer: Writer, lease: Lease): ReturnType<Writer['revoke']> {
    const exists = (): boolean => this.leases.get(lease.id) === lease;
    if (!exists()) return { revision: writer.state.revision, done: true };
    const ended = writer.revoke(lease.id);
    if (ended.done) {
      writer.afterCommit.push(() => {
        if (exists()) this.leases.remove(lease.id);
      });
    }
    return ended;
  }
}

/** A lease can still be renewed after its deadline, as long as its revocation hasn't started. */
function lives({ durable, ending }: Lease): boolean {
  return durable && !ending;
}

function readClock(clock: Clock): ClockReading {
  const boot = crc32c(utf8(clock.bootId?.() ?? ''));
  return { uptimeMs: Math.floor(clock.uptime()), wallMs: Math.floor(clock.wall()), boot };
}

/** After a reboot the store may be on another machine, whose wall clock may be ahead by this much. */
const SKEW_MS_MAX = 300_000;

/** Returns the shortest time that can have passed, because the wall clock may have been changed. */
function elapsedMs(since: ClockReading, now: ClockReading): number {
  const wallMs = Math.max(0, now.wallMs - since.wallMs);
  if (now.boot !== since.boot) return Math.min(Math.max(0, wallMs - SKEW_MS_MAX), now.uptimeMs);
  return Math.min(wallMs, now.uptimeMs - (now.uptimeMs < since.uptimeMs ? 0 : since.uptimeMs));
}

/** Whether a clock went backwards. The countdown is then stored again, from now. */
function needsNewCountdown(since: ClockReading, now: ClockReading): boolean {
  return since.uptimeMs > now.uptimeMs || since.wallMs > now.wallMs;
}

function checkId(id: LeaseId): void {
  checkLease(id);
  if (id < 0n || id > LEASE_ID_MAX) {
    throw invalidArgument(
      `${id} is not a valid lease ID. Use a value from 1 to 2^63-1, or 0 to have one assigned.`,
    );
  }
}
