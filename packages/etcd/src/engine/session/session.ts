/** A session in the process that opened it: a lease, the progress of its last batch, and its claims. */

import { type Clock, HoldfastError, type Identity, type Mode, type Random } from 'holdfast';
import {
  type Batch,
  type Hold,
  Mailbox,
  type Notice,
  type Result,
  type SessionId,
  type SessionRequest,
  sessionEnded,
} from 'holdfast/engine';
import { linkAbort, waitAtMost, withOutcome } from 'holdfast/internal';
import type { Header, LeaseId, TxnRequest, TxnResult } from '../../kv/model/transaction.ts';
import { attachesLease } from '../../kv/model/txn-contents.ts';
import type { Description } from '../claim.ts';
import { asTransient, ignore, type Store, type Txn } from '../store.ts';
import { applyBatch } from './batch.ts';
import { BatchRun } from './batch-run.ts';
import { detectEndedClaims, readNotes, watchNotes } from './ended-claims.ts';
import { OwnClaims, type Place } from './own-claims.ts';
import { Sequence } from './sequence.ts';

export interface Time {
  readonly clock: Clock;
  readonly random: Random;
}

export interface SessionInit extends SessionRequest {
  readonly id: SessionId;
  /** 0 if the store was too full to grant one. */
  readonly lease: LeaseId;
  readonly header: Header;
  readonly store: Store;
  readonly time: Time;
  /** The live sessions of the engine. A session removes itself. */
  readonly sessions: Map<SessionId, Session>;
}

/** A request outside of a batch is given up after this time. */
const ANSWER_MS_MAX = 5_000;

export class Session {
  readonly id: SessionId;
  readonly lease: LeaseId;
  readonly era: number;
  readonly tokenOffset: number;
  readonly namespace: string;
  readonly by: Identity;
  readonly store: Store;
  readonly time: Time;
  readonly claims: OwnClaims;
  readonly sequence: Sequence;
  /** That of the last batch. */
  run: BatchRun = new BatchRun();
  readonly #sessions: Map<SessionId, Session>;
  readonly #answerMsMax: number;
  #number = 0;
  #isApplying = false;
  #isChecking = false;
  #lost: HoldfastError | undefined;

  constructor(init: SessionInit) {
    this.id = init.id;
    this.lease = init.lease;
    this.era = init.header.era;
    this.tokenOffset = init.header.tokenOffset ?? 0;
    this.namespace = init.namespace;
    this.by = init.by;
    this.store = init.store;
    this.time = init.time;
    this.claims = new OwnClaims(init.lease);
    this.sequence = new Sequence(this);
    this.#sessions = init.sessions;
    this.#answerMsMax = Math.min(ANSWER_MS_MAX, init.ttlMs / 2);
  }

  /** Sends a request of the present batch that may apply its operations. */
  readonly write: Txn = (request) => this.run.send((signal) => this.#txn(request, signal), 'write');

  /** Sends any other request of the present batch. */
  readonly read: Txn = (request) => this.run.send((signal) => this.#txn(request, signal), 'read');

  /** Sends a request that belongs to no batch. */
  readonly sendOnce: Txn = async (request) => {
    const answer = await waitAtMost(this.time.clock, this.#answerMsMax, this.#txn(request));
    if (!answer)
      throw new HoldfastError('unavailable', 'no answer in time', { outcome: 'unknown' });
    return answer;
  };

  async apply(
    { number, operations }: Batch,
    signal: AbortSignal | undefined,
  ): Promise<readonly Result[]> {
    if (number === this.#number && number > 0) {
      if (!this.#isApplying) await this.#ensureLease(signal);
      if (number === this.#number) return await this.run.join(signal);
    }
    if (number !== this.#number + 1 || this.#isApplying) throw sessionEnded(this.id);
    this.#number = number;
    this.run = new BatchRun();
    const results = this.run.join(signal);
    void this.#applyAll(operations);
    return await results;
  }

  async *notices(signal: AbortSignal): AsyncGenerator<readonly Notice[]> {
    const mailbox = new Mailbox<Notice>();
    const watching = linkAbort(signal);
    this.claims.followers.add(mailbox);
    try {
      this.ensureLive();
      for (const { notice } of this.claims.places) if (notice) mailbox.add(notice);
      this.#followNotes(watching.signal).catch((error) => mailbox.fail(this.#explain(error)));
      do yield mailbox.take();
      while (await mailbox.wait(signal));
    } finally {
      this.claims.followers.delete(mailbox);
      watching.unlink();
      watching.controller.abort();
    }
  }

  /** Never fails: the next renewal checks again. */
  async checkClaims(): Promise<void> {
    if (this.#isChecking) return;
    this.#isChecking = true;
    await detectEndedClaims(this).catch(() => {});
    this.#isChecking = false;
  }

  describe(mode: Mode, value: string | undefined): Description {
    const {
      by: { holder, host, pid },
      namespace,
      era,
      tokenOffset,
    } = this;
    return {
      mode,
      value,
      holder,
      host,
      pid,
      namespace,
      era,
      tokenOffset,
      sinceMs: this.time.clock.wall(),
    };
  }

  findHeld({ name, token, generation }: Hold): Place | undefined {
    const place = this.claims.find(name, token - this.tokenOffset);
    return place?.notice && (place.description.generation ?? 0) === generation ? place : undefined;
  }

  /** Another session of the same engine. */
  sibling(id: SessionId): Session | undefined {
    return this.#sessions.get(id);
  }

  ensureLive(): void {
    if (this.#lost) throw this.#lost;
    if (this.store.era > this.era) throw sessionEnded(this.id);
  }

  /** Stops all work for the session. Its lease stays, so that its holders stop first. */
  lose(error: unknown = sessionEnded(this.id)): void {
    this.#lost ??= withOutcome(this.#explain(error), 'rejected');
    this.#sessions.delete(this.id);
    this.run.pause(this.#lost);
    for (const { waiting } of this.claims.places) waiting?.abort();
    for (const mailbox of this.claims.followers) mailbox.fail(this.#lost);
  }

  async #applyAll(operations: Batch['operations']): Promise<void> {
    const { run } = this;
    this.#isApplying = true;
    try {
      const results = await applyBatch(this, operations);
      // Only a write shows that the lease still exists.
      if (!run.mayHaveWritten) await run.send((signal) => this.#ensureLease(signal), 'read');
      this.#isApplying = false;
      run.finish(results);
    } catch (error) {
      this.lose(error);
    }
  }

  async #followNotes(signal: AbortSignal): Promise<void> {
    if (this.lease === 0n) return;
    if (!this.sequence.hasBegun) await this.#ensureLease(signal);
    // The claims of a user without this permission are refused, with a better message.
    const revision = await readNotes(this, this.sendOnce).catch(ignore('permission-denied'));
    if (revision !== undefined) await watchNotes(this, revision, signal);
  }

  async #ensureLease(signal: AbortSignal | undefined): Promise<void> {
    if (this.lease === 0n) return;
    const found = await this.store.kv
      .leaseInfo(this.lease, { signal })
      .catch(ignore('lease-not-found'));
    if (found?.header.era !== this.era) throw sessionEnded(this.id);
  }

  async #txn(request: TxnRequest, signal?: AbortSignal): Promise<TxnResult> {
    this.ensureLive();
    const readInEra = attachesLease(request) ? this.era : undefined;
    const answer = await this.store.txn(request, { signal, readInEra }).catch((error) => {
      throw readInEra !== undefined && HoldfastError.is(error, 'compacted')
        ? sessionEnded(this.id)
        : error;
    });
    if (answer.header.era !== this.era) throw withOutcome(sessionEnded(this.id), 'unknown');
    return answer;
  }

  #explain(error: unknown): HoldfastError {
    const hasEnded = this.store.era > this.era || HoldfastError.is(error, 'lease-not-found');
    return hasEnded ? sessionEnded(this.id) : HoldfastError.from(asTransient(error));
  }
}
