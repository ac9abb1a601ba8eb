/** Fails a transaction whose connection is dead, whether it's opening, running a statement, or committing. */
import { RESPONSE_MS_MAX } from './beside-pool.ts';
import type { Call } from './call.ts';
import { checkConnection, type Lookup, type Verdict } from './connection-check.ts';
import type { OpenTransaction } from './database.ts';
import { lostCommitError, unreachableError } from './errors.ts';
import type { Phase } from './transaction.ts';

/** How soon we check again on a transaction that's still opening or committing. */
const RECHECK_MS = 2_000;

export class ConnectionWatch {
  readonly #call: Call;
  readonly #transaction: OpenTransaction;
  readonly #onCutOff: () => void;
  #hasWarned = false;

  /** `onCutOff` is called just before the transaction fails because this process can't reach the database at all. */
  constructor(call: Call, transaction: OpenTransaction, onCutOff: () => void) {
    this.#call = call;
    this.#transaction = transaction;
    this.#onCutOff = onCutOff;
  }

  /** Fails a transaction that's slow to open if this process can't reach the database at all. */
  watchOpening(): void {
    this.#checkUntilDead('opening', this.#call.database.dialect.ping, () => {
      this.#onCutOff();
      this.#transaction.abort(unreachableError());
    });
  }

  /** Fails the transaction if it's waiting for a statement whose response will never come. */
  checkStatement(): void {
    const connection = this.#transaction.driver.watched;
    if (!connection?.isBusy()) return;
    const responses = connection.countResponses();
    this.#check('open', connection.lookup, (verdict) => {
      if (!connection.isBusy()) return;
      // A connection that's still receiving responses works, even if no other connection does.
      const isSilent = connection.countResponses() === responses;
      const isCutOff = verdict === 'unreachable' && isSilent;
      if (isCutOff) this.#onCutOff();
      if (isCutOff || verdict === 'gone') connection.giveUp?.();
      else if (verdict === 'unknown' && isSilent) this.#recommendHoldTimeout();
    });
  }

  /** Stops waiting for a slow commit once it's clear that no response is coming. */
  watchCommit(sentAtMs: number): void {
    const { clock, log } = this.#call.database;
    const connection = this.#transaction.driver.watched;
    this.#checkUntilDead('committing', connection?.lookup, () => {
      const error = lostCommitError('the connection stopped responding');
      // Log this too, because a job recovers without telling anyone why it stalled.
      log('warn', error.message, { error, waitedMs: Math.round(clock.now() - sentAtMs) });
      this.#transaction.abort(error);
      connection?.giveUp?.();
    });
  }

  #checkUntilDead(phase: Phase, lookup: Lookup | undefined, onDead: () => void): void {
    const { clock } = this.#call.database;
    if (!lookup || this.#transaction.phase !== phase) return;
    this.#check(phase, lookup, (verdict) => {
      if (verdict === 'gone' || verdict === 'unreachable') return onDead();
      const again = () => this.#checkUntilDead(phase, lookup, onDead);
      this.#transaction.onEnd(clock.wakeAt(clock.now() + RECHECK_MS, again));
    });
  }

  /** Ignores the verdict if the transaction has moved on to another phase by then. */
  #check(phase: Phase, lookup: Lookup | undefined, report: (verdict: Verdict) => void): void {
    const cancel = checkConnection(this.#call.database.clock, lookup, (verdict) => {
      if (this.#transaction.phase === phase) report(verdict);
    });
    this.#transaction.onEnd(cancel);
  }

  #recommendHoldTimeout(): void {
    const [name] = this.#transaction.names;
    if (name === undefined || this.#call.limit || this.#hasWarned) return;
    this.#hasWarned = true;
    const text = `The transaction for "${name}" has made no progress for ${RESPONSE_MS_MAX / 1_000} s, and Holdfast can't check whether its connection is still alive. If that connection is dead, the call hangs, and may keep the lock, until the operating system closes it. Set \`holdTimeout\` to limit how long that can take.`;
    this.#call.database.log('warn', text, { name, isAboutUsage: true });
  }
}
