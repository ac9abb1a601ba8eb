/** Runs a session's batches in order, and streams notices about its lock requests. */

import { type Batch, Mailbox, type Notice, type Result, sessionEnded } from 'holdfast/backend';
import { linkAbort } from 'holdfast/internal';
import { ignore } from '../data/store.ts';
import { applyBatch } from './batch.ts';
import { BatchRun } from './batch-run.ts';
import { detectEndedLockRequests, readNotes, watchNotes } from './ended-lock-requests.ts';
import type { Session } from './session.ts';

export class SessionRunner {
  readonly session: Session;
  #number = 0;
  #isApplying = false;
  #isChecking = false;

  constructor(session: Session) {
    this.session = session;
  }

  async apply(
    { number, operations }: Batch,
    signal: AbortSignal | undefined,
  ): Promise<readonly Result[]> {
    const { session } = this;
    if (number === this.#number && number > 0) {
      if (!this.#isApplying) await this.#ensureLease(signal);
      if (number === this.#number) return await session.run.join(signal);
    }
    if (number !== this.#number + 1 || this.#isApplying) throw sessionEnded(session.id);
    this.#number = number;
    session.run = new BatchRun();
    const results = session.run.join(signal);
    void this.#applyAll(operations);
    return await results;
  }

  async *notices(signal: AbortSignal): AsyncGenerator<readonly Notice[]> {
    const { session } = this;
    const mailbox = new Mailbox<Notice>();
    const watching = linkAbort(signal);
    session.lockRequests.followers.add(mailbox);
    try {
      session.ensureLive();
      for (const { notice } of session.lockRequests.places) if (notice) mailbox.add(notice);
      this.#followNotes(watching.signal).catch((error) => mailbox.fail(session.explain(error)));
      do yield mailbox.take();
      while (await mailbox.wait(signal));
    } finally {
      session.lockRequests.followers.delete(mailbox);
      watching.unlink();
      watching.controller.abort();
    }
  }

  /**
   * Checks that the session's lock requests still exist. Errors are ignored, because the next
   * renewal checks again.
   */
  async checkLockRequests(): Promise<void> {
    if (this.#isChecking) return;
    this.#isChecking = true;
    await detectEndedLockRequests(this.session).catch(() => {});
    this.#isChecking = false;
  }

  async #applyAll(operations: Batch['operations']): Promise<void> {
    const { session } = this;
    const { run } = session;
    this.#isApplying = true;
    try {
      const results = await applyBatch(session, operations);
      // A write would have proved that the lease still exists. Without one, we have to ask.
      if (!run.mayHaveWritten) await run.send((signal) => this.#ensureLease(signal), 'read');
      this.#isApplying = false;
      run.finish(results);
    } catch (error) {
      session.lose(error);
    }
  }

  async #followNotes(signal: AbortSignal): Promise<void> {
    const { session } = this;
    if (session.lease === 0n) return;
    if (!session.sequence.hasStarted) await this.#ensureLease(signal);
    // Ignore a permission error here. The user's lock requests will fail too, with a clearer
    // message.
    const revision = await readNotes(session, session.sendOnce).catch(ignore('permission-denied'));
    if (revision !== undefined) await watchNotes(session, revision, signal);
  }

  async #ensureLease(signal: AbortSignal | undefined): Promise<void> {
    const { session } = this;
    if (session.lease === 0n) return;
    const found = await session.store.kv
      .leaseInfo(session.lease, { signal })
      .catch(ignore('lease-not-found'));
    if (found?.header.epochNumber !== session.epochNumber) throw sessionEnded(session.id);
  }
}
