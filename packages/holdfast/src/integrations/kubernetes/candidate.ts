/**
 * One lock request on one Lease, from its first read to its release. Its steps run one at a time, and each can be repeated
 * after a lost answer. Each write names the version that it replaces, so a late copy cannot displace another holder.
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
  /** The answer to the last confirmed write. */
  #written: Lease | undefined;
  #observed: { readonly lease: Lease; readonly freeAtMs: number } | undefined;
  #mayHaveWritten = false;
  #hasEnded = false;

  constructor(context: CandidateContext, name: string, holder: Holder) {
    this.#context = context;
    this.#name = name;
    this.#holder = holder;
  }

  /** Returns the token if the candidate has acquired the Lease. */
  tryAcquire(signal: AbortSignal): Promise<Token | undefined> {
    const { api, clock, tokenOffset } = this.#context;
    return this.#steps.next(async () => {
      if (this.#written || this.#hasEnded) return this.#holder.token;
      const { lease, serverMs } = await api.get(this.#name, signal);
      this.#observe(lease, serverMs);
      const isFree = !this.#observed || clock.now() >= this.#observed.freeAtMs;
      // After a lost answer the Lease is ours, but its age is unknown. Another write restarts it.
      if (!isFree && !this.#isOwn(lease)) return undefined;
      const written = await this.#save(lease ?? newLease(this.#name), signal);
      if (written) this.#holder = { ...this.#holder, token: toToken(written, tokenOffset) };
      return this.#holder.token;
    });
  }

  /** Returns false if the Lease is lost. A waiter has nothing to renew: its acquiring write is sent after this call. */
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
      // Unless this was a release, the holder still works. It may have renewed just before the deletion.
      const waitMs = isTemporary(last) ? 0 : remainingMs(last, Number.NaN);
      this.#observed = { lease: newLease(this.#name), freeAtMs: nowMs + waitMs };
    }
  }

  /** Repeats `write` after conflicts, as with `kubectl annotate`. Returns false if the Lease is no longer ours. */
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
