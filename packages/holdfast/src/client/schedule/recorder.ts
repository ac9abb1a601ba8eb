/** Stores how the attempts of a schedule have ended. Repeats each write after a failure, for as long as that is useful. */
import { abortable } from '../../base/abort.ts';
import { sleep } from '../../base/clock.ts';
import type { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { ClientContext } from '../context.ts';
import type { Grant } from '../grant.ts';
import type { Transaction } from '../recipes/transact.ts';
import type { ScheduleReporter } from './reporter.ts';
import type { Rules } from './rules.ts';
import { type Attempt, finish, handOver, type Outcome, type ScheduleState } from './state.ts';
import { type Change, changeState, deleteRunning, isReported, noteRefusal } from './store.ts';

/** The pause after a failure, or while the lock is taken. */
export const RETRY_MS = 1_000;

export interface AttemptRecorderOptions {
  readonly context: ClientContext;
  readonly name: string;
  readonly rules: Rules;
  readonly reporter: ScheduleReporter;
  readonly turns: ConcurrencyLimit;
  readonly stopSignal: AbortSignal;
  readonly isStopped: () => boolean;
  /** Called when the outcome of an attempt is stored. */
  readonly onChange: (change: Change) => void;
}

export class AttemptRecorder {
  readonly #options: AttemptRecorderOptions;

  constructor(options: AttemptRecorderOptions) {
    this.#options = options;
  }

  /** Records the outcome under the lock. Rejects when the lock is no longer held. */
  async record(grant: Grant, attempt: Attempt, outcome: Outcome): Promise<void> {
    const { context, name, rules, turns, onChange } = this.#options;
    const step = async (present: ScheduleState | undefined, tx: Transaction): Promise<Change> => {
      const wasRunning = await deleteRunning(tx, name, attempt.tick.atMs, grant);
      // An earlier try may have recorded the outcome already.
      if (!present || !wasRunning) return { state: present };
      return finish(present, rules, attempt, outcome);
    };
    const record = async (): Promise<void> => {
      grant.ensureHeld();
      onChange(await changeState(context, name, step, { grant, historyMax: rules.historyMax }));
    };
    await this.#persist(
      () => turns.run(record, grant.session.signal),
      () => grant.held,
    );
  }

  /**
   * Records work that has finished although its lock was lost, as in an outage. Returns false if another attempt has
   * started.
   */
  async recordLate(grant: Grant, attempt: Attempt, outcome: Outcome): Promise<boolean> {
    const { context, name, rules, turns, stopSignal, isStopped, onChange } = this.#options;
    const { atMs, attempts } = attempt.tick;
    const step = async (present: ScheduleState | undefined, tx: Transaction): Promise<Change> => {
      if (await isReported(tx, name, attempt)) return { state: present };
      if (present?.open.find((tick) => tick.atMs === atMs)?.attempts !== attempts) return {};
      await deleteRunning(tx, name, atMs, grant);
      return finish(present, rules, attempt, outcome);
    };
    const record = () =>
      changeState(context, name, step, { wait: 0, historyMax: rules.historyMax });
    const change = await this.#persist(
      () => turns.run(record, stopSignal),
      () => !isStopped(),
    ).catch(() => undefined);
    if (!change?.state) return false;
    onChange(change);
    return true;
  }

  /** Records that an attempt has ended, so that the tick runs again. Otherwise it counts as running until the session ends. */
  async handOver(grant: Grant, atMs: number, { isRefused = false } = {}): Promise<void> {
    const { context, name } = this.#options;
    const remove = (): Promise<unknown> =>
      changeState(context, name, async (present, tx) => {
        const wasRunning = await deleteRunning(tx, name, atMs, grant);
        if (isRefused) return await noteRefusal(tx, name, { atMs, present });
        return present && wasRunning ? { state: handOver(present, atMs) } : {};
      });
    // A full store still allows a delete.
    const onlyDelete = async (_: unknown, tx: Transaction): Promise<Change> => {
      await deleteRunning(tx, name, atMs, grant);
      return {};
    };
    const removing = this.#persist(remove, () => grant.session.alive).catch(async (error) => {
      if (HoldfastError.is(error, 'no-space'))
        await changeState(context, name, onlyDelete, { wait: 0 });
    });
    // The end of the session deletes the running key. Then only the refusal is left to record, and `stop` does not wait
    // for that during an outage.
    await abortable(removing, grant.session.signal).catch(() => {});
  }

  /** Repeats a write while `isUseful`, for instance until a full store has space again. */
  async #persist<T>(write: () => Promise<T>, isUseful: () => boolean): Promise<T> {
    const { context, reporter, isStopped } = this.#options;
    for (;;) {
      try {
        return await write();
      } catch (error) {
        // A full store may stay so, and `stop` must not wait for that.
        if (!isUseful() || (isStopped() && HoldfastError.is(error, 'no-space'))) throw error;
        reporter.onError(error, 'cannot store a change, trying again');
        await sleep(context.clock, RETRY_MS);
      }
    }
  }
}
