/**
 * Manages one lock request on one Lease, from the first read to the release. Steps run one at a
 * time, and each is safe to retry after a lost response. Every write specifies the version it
 * replaces, so a delayed duplicate can't displace another holder.
 */
import type { Clock } from '../../base/clock.ts';
import { SerialQueue } from '../../base/collections/serial-queue.ts';
import type { Token } from '../../model/token.ts';
import type { LeaseApi } from './api.ts';
import {
  type Holder,
  isTemporary,
  type Lease,
  newLease,
  remainingMs,
  toToken,
  withHolder,
  withoutHolder,
} from './lease.ts';

export interface CandidateContext {
  readonly api: LeaseApi;
  readonly clock: Clock;
  readonly tokenOffset: number;
}

export class Candidate {
  readonly #context: CandidateContext;
  readonly #name: string;
  readonly #steps = new SerialQueue();
  #holder: Holder;
  /** The Lease as of our last confirmed write. */
  #written: Lease | undefined;
  #observed: { readonly lease: Lease; readonly freeAtMs: number } | undefined;
  #mayHaveWritten = false;
  #hasEnded = false;

  constructor(context: CandidateContext, name: string, holder: Holder) {
    this.#context = context;
    this.#name = name;
    this.#holder = holder;
  }

  /** Returns the fencing token if this candidate acquired the Lease. */
  tryAcquire(signal: AbortSignal): Promise<Token | undefined> {
    const { api, clock, tokenOffset } = this.#context;
    return this.#steps.next(async () => {
      if (this.#written || this.#hasEnded) return this.#holder.token;
      const { lease, serverMs } = await api.get(this.#name, signal);
      this.#observe(lease, serverMs);
      const isFree = !this.#observed || clock.now() >= this.#observed.freeAtMs;
      // If a response was lost, the Lease may already be ours, but we don't know since when. Write
      // it again to restart its duration.
      if (!isFree && !this.#isOwn(lease)) return undefined;
      const written = await this.#save(lease ?? newLease(this.#name), signal);
      if (written) this.#holder = { ...this.#holder, token: toToken(written, tokenOffset) };
      return this.#holder.token;
    });
  }

  /**
   * Returns false if the Lease was lost. A waiter has nothing to renew, because the write that
   * acquires the Lease will be sent after this call.
   */
  renew(signal: AbortSignal, value?: string): Promise<boolean> {
    return this.#steps.next(async () => {
      if (!this.#written || this.#hasEnded) return !this.#hasEnded;
      const holder = { ...this.#holder, value: value ?? this.#holder.value };
      const isHeld = await this.#change((lease) => this.#save(lease, signal, holder), signal);
      this.#holder = holder;
      this.#hasEnded ||= !isHeld;
      return isHeld;
    });
  }

  release(signal: AbortSignal): Promise<void> {
    const { api } = this.#context;
    const free = (lease: Lease) =>
      isTemporary(lease) ? api.delete(lease, signal) : api.save(withoutHolder(lease), signal);
    this.#hasEnded = true;
    return this.#steps.next(async () => {
      if (this.#mayHaveWritten) await this.#change(free, signal);
      this.#mayHaveWritten = false;
    });
  }

  #observe(lease: Lease | undefined, serverMs: number): void {
    const nowMs = this.#context.clock.now();
    const last = this.#observed?.lease;
    if (lease) {
      if (JSON.stringify(lease.spec) === JSON.stringify(last?.spec)) return;
      this.#observed = { lease, freeAtMs: nowMs + remainingMs(lease, serverMs) };
    } else if (last?.metadata.uid) {
      // The Lease was deleted. Unless that was a release, wait out its full duration, because its
      // holder may still be running and may have just renewed it.
      const waitMs = isTemporary(last) ? 0 : remainingMs(last, Number.NaN);
      this.#observed = { lease: newLease(this.#name), freeAtMs: nowMs + waitMs };
    }
  }

  /**
   * Retries `write` after conflicts, such as one caused by `kubectl annotate`. Returns false if the
   * Lease is no longer ours.
   */
  async #change(write: (lease: Lease) => Promise<unknown>, signal: AbortSignal): Promise<boolean> {
    const read = async () => (await this.#context.api.get(this.#name, signal)).lease;
    for (let lease = this.#written ?? (await read()); this.#isOwn(lease); lease = await read()) {
      if (await write(lease!)) return true;
    }
    return false;
  }

  #isOwn(lease: Lease | undefined): boolean {
    if (this.#written && this.#written.metadata.uid !== lease?.metadata.uid) return false;
    return lease?.spec.holderIdentity === this.#holder.identity;
  }

  async #save(
    lease: Lease,
    signal: AbortSignal,
    holder = this.#holder,
  ): Promise<Lease | undefined> {
    const { api, clock } = this.#context;
    this.#mayHaveWritten = true;
    const written = await api.save(withHolder(lease, holder, clock.wall()), signal);
    this.#written = written ?? this.#written;
    return written;
  }
}
