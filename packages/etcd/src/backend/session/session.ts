/**
 * A session's state in the process that opened it: its lease, its lock requests, and the progress
 * of its latest batch.
 */

import { type Clock, HoldfastError, type Identity, type Mode } from 'holdfast';
import {
  type Hold,
  type Random,
  type SessionId,
  type SessionRequest,
  sessionEnded,
  withOutcome,
} from 'holdfast/backend';
import { waitAtMost } from 'holdfast/internal';
import type { Header, LeaseId, TxnRequest, TxnResult } from '../../kv/transaction.ts';
import { attachesLease } from '../../kv/txn-contents.ts';
import type { Description } from '../data/lock-request.ts';
import { asTransient, type Store, type Txn } from '../data/store.ts';
import { BatchRun } from './batch-run.ts';
import { OwnLockRequests, type Place } from './own-lock-requests.ts';
import { Sequence } from './sequence.ts';

export interface Time {
  readonly clock: Clock;
  readonly random: Random;
}

export interface SessionInit extends SessionRequest {
  readonly id: SessionId;
  /** The session's lease, or 0 if etcd was too full to grant one. */
  readonly lease: LeaseId;
  readonly header: Header;
  readonly store: Store;
  readonly time: Time;
  /** The backend's live sessions. A session removes itself from this map when it ends. */
  readonly sessions: Map<SessionId, { readonly session: Session }>;
}

/** The longest timeout for a request that isn't part of a batch. */
const RESPONSE_MS_MAX = 5_000;

export class Session {
  readonly id: SessionId;
  readonly lease: LeaseId;
  readonly epochNumber: number;
  readonly tokenOffset: number;
  readonly namespace: string;
  readonly by: Identity;
  readonly store: Store;
  readonly time: Time;
  readonly lockRequests: OwnLockRequests;
  readonly sequence: Sequence;
  /** The progress of the session's latest batch. */
  run: BatchRun = new BatchRun();
  readonly #sessions: Map<SessionId, { readonly session: Session }>;
  readonly #responseMsMax: number;
  #lost: HoldfastError | undefined;

  constructor(init: SessionInit) {
    this.id = init.id;
    this.lease = init.lease;
    this.epochNumber = init.header.epochNumber;
    this.tokenOffset = init.header.tokenOffset ?? 0;
    this.namespace = init.namespace;
    this.by = init.by;
    this.store = init.store;
    this.time = init.time;
    this.lockRequests = new OwnLockRequests(init.lease);
    this.sequence = new Sequence(this);
    this.#sessions = init.sessions;
    this.#responseMsMax = Math.min(RESPONSE_MS_MAX, init.ttlMs / 2);
  }

  /** Sends a write for the current batch. */
  readonly write: Txn = (request) => this.run.send((signal) => this.#txn(request, signal), 'write');

  /** Sends a request for the current batch that doesn't apply any of the batch's operations. */
  readonly read: Txn = (request) => this.run.send((signal) => this.#txn(request, signal), 'read');

  /** Sends a request outside of any batch, with a timeout and no retries. */
  readonly sendOnce: Txn = async (request) => {
    const response = await waitAtMost(this.time.clock, this.#responseMsMax, this.#txn(request));
    if (!response)
      throw new HoldfastError('unavailable', "etcd didn't respond in time.", {
        outcome: 'unknown',
      });
    return response;
  };

  describe(mode: Mode, value: string | undefined): Description {
    const {
      by: { holder, host, pid },
      namespace,
      epochNumber,
      tokenOffset,
    } = this;
    return {
      mode,
      value,
      holder,
      host,
      pid,
      namespace,
      epochNumber,
      tokenOffset,
      sinceMs: this.time.clock.wall(),
    };
  }

  findHeld({ name, token, generation }: Hold): Place | undefined {
    const place = this.lockRequests.find(name, token - this.tokenOffset);
    return place?.notice && (place.description.generation ?? 0) === generation ? place : undefined;
  }

  /** Finds another session that this backend opened. */
  sibling(id: SessionId): Session | undefined {
    return this.#sessions.get(id)?.session;
  }

  ensureLive(): void {
    if (this.#lost) throw this.#lost;
    if (this.store.epochNumber > this.epochNumber) throw sessionEnded(this.id);
  }

  /**
   * Stops all work for this session. It doesn't revoke the lease, because the holders have to stop
   * before anyone else gets their locks.
   */
  lose(error: unknown = sessionEnded(this.id)): void {
    this.#lost ??= withOutcome(this.explain(error), 'rejected');
    this.#sessions.delete(this.id);
    this.run.pause(this.#lost);
    for (const { waiting } of this.lockRequests.places) waiting?.abort();
    for (const mailbox of this.lockRequests.followers) mailbox.fail(this.#lost);
  }

  /** Converts an error from etcd into the error that the client should see. */
  explain(error: unknown): HoldfastError {
    const hasEnded =
      this.store.epochNumber > this.epochNumber || HoldfastError.is(error, 'lease-not-found');
    return hasEnded ? sessionEnded(this.id) : HoldfastError.from(asTransient(error));
  }

  async #txn(request: TxnRequest, signal?: AbortSignal): Promise<TxnResult> {
    this.ensureLive();
    const readInEpoch = attachesLease(request) ? this.epochNumber : undefined;
    const response = await this.store.txn(request, { signal, readInEpoch }).catch((error) => {
      throw readInEpoch !== undefined && HoldfastError.is(error, 'compacted')
        ? sessionEnded(this.id)
        : error;
    });
    if (response.header.epochNumber !== this.epochNumber)
      throw withOutcome(sessionEnded(this.id), 'unknown');
    return response;
  }
}
