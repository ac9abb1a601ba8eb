/**
 * Reports the refusals of guards to the authority, so that operators can see which stale holders came back.
 * Each token and resource has one record below `.holdfast/refused/`, which is kept for a day.
 *
 * Guards do not wait for the report. If the authority cannot be reached, the record is lost, but the
 * operation was refused all the same. Records are written at most once a second, however often a stale
 * holder tries.
 */
import { utf8 } from '../base/bytes.ts';
import { sleep, waitAtMost } from '../base/clock.ts';
import { HoldfastError } from '../model/errors.ts';
import { leaseHex } from '../kv/model/lease.ts';
import type { Token } from '../model/token.ts';
import type { LeaseId, Operation } from '../kv/model/transaction.ts';
import type { Authority } from './recipes/authority/authority.ts';
import { reservedKey } from '../engine/etcd/keys.ts';

/** An operation that a guard refused. */
export interface Refusal {
  readonly guard: string;
  readonly resource: string;
  readonly holder?: string | undefined;
  /** Absent if the client presented no valid token. Such refusals are not recorded. */
  readonly token?: Token | undefined;
  readonly mark?: Token | undefined;
}

/** The stored record. Its times are from the wall clock of the guard. */
export interface RefusalRecord {
  readonly guard: string;
  readonly resource: string;
  readonly holder?: string | undefined;
  readonly mark?: Token | undefined;
  readonly times: number;
  readonly firstMs: number;
  readonly lastMs: number;
}

const RECORD_LIFE_MS = 86_400_000;
/** New records get a new lease after this time, because a lease is never renewed. */
const LEASE_REUSE_MS = RECORD_LIFE_MS / 24;
const WRITE_INTERVAL_MS = 1_000;
/**
 * The maximum number of records on one lease. Stale holders are few, but a client that invents tokens could otherwise
 * fill the store through a guard that accepts tokens without a seal.
 */
const RECORDS_MAX = 100;

interface PendingRecord {
  readonly token: Token;
  readonly number: number;
  record: RefusalRecord | undefined;
}

export class RefusalReporter {
  readonly #authority: Authority;
  readonly #closed = new AbortController();
  readonly #records = new Map<string, PendingRecord>();
  readonly #unsent = new Set<PendingRecord>();
  #count = 0;
  #lease: LeaseId | undefined;
  /** When the records and the lease are replaced. */
  #resetAtMs = 0;
  /** A part of the keys, because several clients may report the same token. */
  #reporterId = '';
  #sending: Promise<void> | undefined;

  constructor(authority: Authority) {
    this.#authority = authority;
  }

  report(refusal: Refusal): void {
    const { token, guard, resource, holder, mark } = refusal;
    if (token === undefined || this.#closed.signal.aborted) return;
    const pending = this.#recordFor(token, `${guard} ${resource}`);
    if (!pending) return;
    const lastMs = this.#authority.clock.wall();
    const { times = 0, firstMs = lastMs } = pending.record ?? {};
    pending.record = { guard, resource, holder, mark, times: times + 1, firstMs, lastMs };
    this.#unsent.add(pending);
    this.#sending ??= this.#sendAll().finally(() => {
      this.#sending = undefined;
    });
  }

  /** Waits a short time until the pending records are written. */
  async close(): Promise<void> {
    this.#closed.abort();
    if (this.#sending) await waitAtMost(this.#authority.clock, WRITE_INTERVAL_MS, this.#sending);
  }

  /** Returns `undefined` if the lease has `RECORDS_MAX` records already. */
  #recordFor(token: Token, about: string): PendingRecord | undefined {
    const nowMs = this.#authority.clock.now();
    if (nowMs >= this.#resetAtMs) {
      // The written records stay until their lease ends. A stale holder that returns gets a new record.
      this.#records.clear();
      this.#lease = undefined;
      this.#resetAtMs = nowMs + LEASE_REUSE_MS;
    }
    const name = `${token} ${about}`;
    const known = this.#records.get(name);
    if (known || this.#records.size >= RECORDS_MAX) return known;
    const pending = { token, number: this.#count++, record: undefined };
    this.#records.set(name, pending);
    return pending;
  }

  async #sendAll(): Promise<void> {
    const { signal } = this.#closed;
    while (this.#unsent.size > 0) {
      const records = [...this.#unsent];
      this.#unsent.clear();
      try {
        await this.#write(records);
      } catch (error) {
        // The records are only informative. The next refusal is written on a new lease.
        if (HoldfastError.is(error, 'lease-not-found')) this.#lease = undefined;
      }
      if (!signal.aborted)
        await sleep(this.#authority.clock, WRITE_INTERVAL_MS, signal).catch(() => {});
    }
  }

  async #write(records: readonly PendingRecord[]): Promise<void> {
    const { engine, namespace } = this.#authority;
    const lease = await this.#currentLease();
    const success = records.map(({ token, number, record }): Operation => {
      const key = reservedKey(namespace, 'refused', String(token), `${this.#reporterId}-${number}`);
      return { type: 'put', key, value: utf8(JSON.stringify(record)), lease };
    });
    await engine.txn({ success });
  }

  /** The lease is never renewed, so its records expire a day after it was granted. */
  async #currentLease(): Promise<LeaseId> {
    if (this.#lease === undefined) {
      const { id } = await this.#authority.engine.grantLease({ ttlMs: RECORD_LIFE_MS });
      this.#lease = id;
      this.#reporterId ||= leaseHex(id);
    }
    return this.#lease;
  }
}
