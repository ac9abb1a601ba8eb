/** Shows and controls the schedules of a namespace, also for clients that do not run them. */
import { HoldfastError } from '../../model/errors.ts';
import type { ClientContext } from '../context.ts';
import type { WaitOptions } from '../limits.ts';
import { Group, type Member } from '../recipes/group.ts';
import { SCHEDULERS, type ScheduleStatus, statusOf } from './records.ts';
import { runNow } from './run-now.ts';
import type { Scheduler } from './scheduler.ts';
import { pause, resume, type ScheduleState, type TickReport } from './state.ts';
import {
  addTick,
  type Change,
  changeState,
  deleteSchedule,
  ensureExists,
  readReports,
  readSchedules,
} from './store.ts';
import { tickId } from './tick.ts';

export interface HistoryOptions extends WaitOptions {
  /** Default 20. */
  readonly limit?: number | undefined;
}

export class Schedules {
  readonly #context: ClientContext;
  readonly #scheduler: Scheduler;

  /** `scheduler` has the schedules of this client, which may not be stored yet. @internal */
  constructor(context: ClientContext, scheduler: Scheduler) {
    this.#scheduler = scheduler;
    this.#context = context;
  }

  async list(options?: WaitOptions): Promise<ScheduleStatus[]> {
    const limits = await this.#scheduler.ensureStored(undefined, options);
    const wallMs = this.#context.clock.wall();
    const found = await readSchedules(this.#context, limits);
    return found.map((schedule) => statusOf(schedule, wallMs));
  }

  /** What became of the ticks, the newest first. The option `historyMax` of the schedule limits how many are kept. */
  async history(name: string, options: HistoryOptions = {}): Promise<TickReport[]> {
    const { limit = 20, ...limits } = options;
    return await readReports(this.#context, name, { ...limits, limit });
  }

  /** The processes that have schedules and are alive, the oldest first. @internal */
  async processes(options?: WaitOptions): Promise<Member[]> {
    return await new Group(SCHEDULERS, this.#context).members(options);
  }

  /**
   * Skips new ticks until `resume`. Holds back waiting ticks, including those of an earlier `run`. A
   * running tick continues.
   */
  async pause(name: string, options?: WaitOptions): Promise<void> {
    await this.#change(name, pause, options);
  }

  async resume(name: string, options?: WaitOptions): Promise<void> {
    await this.#change(name, resume, options);
  }

  /**
   * Adds a tick, also while the schedule is paused, and resolves as soon as the engine has stored it. Any process with
   * this schedule runs it, even one that starts later. Errors: `invalid-argument`.
   */
  async trigger(name: string, options?: WaitOptions): Promise<{ readonly id: string }> {
    const limits = await this.#scheduler.ensureStored(name, options);
    const { atMs } = await addTick(this.#context, name, limits);
    return { id: tickId(name, atMs) };
  }

  /**
   * Like `trigger`, but resolves with the report when the tick has ended.
   * Errors: `job-failed`; `invalid-argument`. A time limit ends the wait, but not the tick.
   */
  async run(name: string, options?: WaitOptions): Promise<TickReport> {
    const limits = await this.#scheduler.ensureStored(name, options);
    return await runNow(this.#context, name, limits);
  }

  /**
   * Deletes a schedule with its ticks and its history, even if the store is full. The signals of running attempts abort. A
   * process that still has the schedule recreates it within a minute. Errors: `invalid-argument`.
   */
  async remove(name: string, options?: WaitOptions): Promise<void> {
    const limits = await this.#scheduler.ensureStored(name, options).catch((error) => {
      if (HoldfastError.is(error, 'no-space')) return options;
      throw error;
    });
    await deleteSchedule(this.#context, name, limits);
  }

  async #change(
    name: string,
    change: (state: ScheduleState) => ScheduleState,
    options?: WaitOptions,
  ): Promise<void> {
    const limits = await this.#scheduler.ensureStored(name, options);
    const step = (present: ScheduleState | undefined): Change => ({
      state: change(ensureExists(present, name)),
    });
    await changeState(this.#context, name, step, limits);
  }
}
