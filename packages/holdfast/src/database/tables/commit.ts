/** Commits work of the user together with a row of `once`, an effect or a job. That row makes it safe to try again. */
import { abortable } from '../../base/abort.ts';
import { backOff } from '../../base/backoff.ts';
import { systemRandom } from '../../base/node/system.ts';
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import type { Commit } from '../../jobs/host.ts';
import { isTemporary, waitError } from '../../jobs/limits.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import type { JobId } from '../../model/work.ts';
import { Call } from '../call.ts';
import type { Database, OpenTransaction } from '../database.ts';
import { notRepeatedError } from '../errors.ts';
import { sortNames } from '../leases.ts';
import { WAIT_MS } from '../transaction.ts';

export const jobsOfTransactions: WeakMap<OpenTransaction, JobId> = new WeakMap();

/** The work itself may be what ends its transaction each time. */
const RUNS_MAX = 5;
const PAUSE_MS_MAX = 500;
const LOST_LOCK: readonly string[] = ['grant-lost', 'session-lost', 'stale'];
/** Rolls back a transaction whose opening has changed no row. */
const REFUSED = new HoldfastError('cancelled', 'the row has moved on');

export class RowCommit {
  readonly #database: Database;
  readonly #commit: Commit;
  readonly #mayRepeat: boolean;
  /** Why the transactions of earlier runs of the work were lost. */
  readonly #losses: HoldfastError[] = [];
  #mayHaveCommitted = false;
  #finalError: HoldfastError | undefined;

  constructor(database: Database, commit: Commit) {
    this.#database = database;
    this.#commit = commit;
    this.#mayRepeat = commit.repeat ?? database.options.repeat ?? !database.dialect.tracksChanges;
  }

  /** `waitMs` limits the time outside the work. Errors of the work are final. */
  async run(): Promise<boolean> {
    const { clock } = this.#database;
    const { waitMs = WAIT_MS, signal } = this.#commit;
    let untilMs = clock.now() + waitMs;
    for (let tries = 0; ; tries++) {
      const call = new Call(this.#database, {
        wait: Math.ceil(Math.min(Math.max(untilMs - clock.now(), 0), WAIT_MS)),
        signal,
      });
      try {
        await call.run(async () => {
          await this.#underLock(call);
          this.#commit.onCommit?.();
        });
        return true;
      } catch (error) {
        if (error === REFUSED) return false;
        if (
          !HoldfastError.is(error) ||
          call.worked?.isWorkError(error) ||
          call.worked?.hasCommitted
        )
          throw error;
        this.#mayHaveCommitted ||= error.outcome === 'unknown';
        if (call.worked) untilMs = clock.now() + waitMs;
        if (!this.#isWorthAnotherTry(error, call) || clock.now() >= untilMs)
          throw this.#giveUp(error, call);
        if (call.worked) this.#losses.push(withOutcome(error, 'rejected'));
      }
      // The next try reports an abort.
      await backOff({ clock, random: systemRandom }, tries, PAUSE_MS_MAX, signal).catch(() => {});
    }
  }

  #isWorthAnotherTry(error: HoldfastError, { worked }: Call): boolean {
    const { signal, grant } = this.#commit;
    if (signal?.aborted || error === this.#finalError) return false;
    // The guard has repeated a conflict of the work already, as far as that is allowed.
    if (error.code === 'conflict') return !worked;
    if (LOST_LOCK.includes(error.code))
      return grant === undefined && (worked !== undefined || error.code !== 'stale');
    return error.code === 'not-acquired' || isTemporary(error);
  }

  #giveUp(error: HoldfastError, { worked }: Call): HoldfastError {
    const isLost = error === this.#finalError || (worked && error.code === 'conflict');
    if (isLost || this.#mayHaveCommitted) this.#commit.onLoss?.(error);
    return this.#mayHaveCommitted ? withOutcome(error, 'unknown') : error;
  }

  async #underLock(call: Call): Promise<void> {
    const { lock, grant } = this.#commit;
    if (grant !== undefined) {
      if (typeof lock === 'object')
        throw invalidArgument('lock: beside grant, expected the one name that the grant is for');
      return await this.#transact(
        call,
        await this.#database.verifier.verify(grant, { lock, mustKnowLock: true }),
      );
    }
    if (lock === undefined) return await this.#transact(call, []);
    return await call.withLeases(sortNames(this.#database, lock), (grants) =>
      this.#transact(call, grants),
    );
  }

  #transact(call: Call, grants: readonly LockGrant[]): Promise<void> {
    const { name, tag, opening, signal } = this.#commit;
    const turn = {
      key: `row ${tag}`,
      name,
      signal: call.signal,
      waitMs: call.waitMs,
      timeoutError: () => waitError(name),
    };
    // A row may have no newer holder who could end this transaction, so hung work must not keep it after an abort.
    const watch = (open: OpenTransaction) => {
      open.abandonWith(signal);
      // A commit on its way gets only a moment more. The row tells the next caller what became of it.
      open.follow(signal, (aborted) => open.close(aborted));
    };
    return this.#database.turns.run(turn, (endTurn) => {
      const request = {
        grants,
        opening,
        signal,
        watch,
        waitMs: call.waitMs,
        repeat: this.#mayRepeat,
      };
      return this.#database.enter(request, (open) => {
        open.onInterruption(endTurn);
        return this.#work(call, open);
      });
    });
  }

  async #work(call: Call, open: OpenTransaction): Promise<void> {
    const { work, closing, job, signal } = this.#commit;
    if (open.driver.openingResults.includes(0)) throw REFUSED;
    this.#mayHaveCommitted = false;
    this.#ensureMayRun();
    if (job) jobsOfTransactions.set(open, job);
    const result =
      work &&
      (await abortable(
        call.work(open, (tx: never) => work(tx)),
        signal,
      ));
    const statements = closing?.(result) ?? [];
    if (statements.length > 0) await open.driver.runBeforeCommit(statements);
  }

  /** This comes after the opening, which tells whether the lost transaction has committed after all. */
  #ensureMayRun(): void {
    const loss = this.#losses.at(-1);
    if (!loss) return;
    // Work that has blocked the event loop beyond the idle limit would do so again.
    const isHopeless = loss.code === 'deadline-exceeded' || this.#losses.length >= RUNS_MAX;
    if (this.#mayRepeat && !isHopeless) return;
    this.#finalError = this.#mayRepeat ? loss : notRepeatedError(loss);
    throw this.#finalError;
  }
}
