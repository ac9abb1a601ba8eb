/**
 * Manages a guard's schedules. Each has a timer for its next run, and a shared poll picks up
 * changes from other processes.
 */

import { checkExpression } from '../../client/schedule/check.ts';
import type { Recurrence } from '../../client/schedule/expression.ts';
import { serverlessError } from '../../client/serverless.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { CronJobOptions, DatabaseSchedule, DatabaseScheduledRun, Job } from '../calls.ts';
import type { Failure, ScheduledRunFailure } from '../failure.ts';
import { listPolledTypes, selectLiveWorkers } from '../job-rows.ts';
import { parseDrain, parseLimits } from '../limits.ts';
import { Loop } from '../loop.ts';
import { select } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';
import { type Definition, parseDefinition } from '../worker/definition.ts';
import { waitForResult } from '../worker/enqueue-and-wait.ts';
import type { Queue } from '../worker/queue.ts';
import type { Worker } from '../worker/worker.ts';
import { type DatabaseScheduleOptions, parseRules } from './options.ts';
import { OPEN_MAX } from './rules.ts';
import { StrandedJobs } from './stranded-jobs.ts';
import { Timetable } from './timetable.ts';

interface ScheduleArguments {
  readonly name: string;
  readonly when: Recurrence;
  readonly callback: (tx: never, run: DatabaseScheduledRun) => unknown;
}

export class Scheduler {
  readonly #worker: Worker;
  readonly #tables: Tables;
  readonly #timetables = new Set<Timetable>();
  readonly #loop: Loop;
  readonly #stranded: StrandedJobs;

  constructor(worker: Worker) {
    this.#worker = worker;
    this.#tables = worker.services.tables;
    this.#stranded = new StrandedJobs(this.#tables);
    this.#loop = new Loop(this.#tables, 'read the schedules', () => this.#poll());
  }

  /** Implements `holdfast.schedule` as a cron job that runs the callback inside `job.complete`. */
  addSchedule(
    { name, when, callback }: ScheduleArguments,
    options: DatabaseScheduleOptions,
  ): DatabaseSchedule {
    this.#tables.checkJobName(name);
    if (typeof callback !== 'function')
      throw invalidArgument('Expected schedule(name, when, callback, options).');
    this.#tables.host.checkCallback(callback);
    this.#tables.host.checkCallback(options.onFailure);
    const { retries = 0, backoff = '10s' } = options;
    const handler = (run: DatabaseScheduledRun, job: Job<never, unknown>) =>
      job.complete((tx) => callback(tx, run));
    return this.addCronJob(name, handler, { ...options, cron: when, retries, backoff });
  }

  /** Throws `invalid-argument` if the definition is invalid, or `closed` during a shutdown. */
  addCronJob(
    name: string,
    handler: Definition['handler'],
    options: CronJobOptions,
  ): DatabaseSchedule {
    const { host } = this.#tables;
    const { worker: isWorker = true, onFailure } = options;
    if (host.isServerless && isWorker)
      throw serverlessError(
        `the schedule "${name}"`,
        "pass { worker: false }, and have your platform's scheduler call a function that awaits holdfast.runDueJobs()",
      );
    const { cron, concurrency = OPEN_MAX, stalledAfter, initialCheckpoint, ...rest } = options;
    const { retries, backoff, timeout, atMostOnce } = rest;
    const rules = parseRules(rest);
    const timing = { name, when: cron, timeZone: rest.timeZone };
    const settings = {
      isWorker,
      ...rules,
      ...checkExpression(timing, this.#tables.calendarNow(), host.log),
    };
    const definition = parseDefinition(name, handler, {
      initialCheckpoint,
      concurrency,
      stalledAfter,
      atMostOnce,
      retries,
      backoff,
      timeout,
      worker: isWorker,
      onFailure: onFailure && ((tx, failure) => onFailure(tx, toRunFailure(failure))),
    });
    const timetable = new Timetable(this.#worker, name, settings);
    const queue = this.#worker.add(
      {
        ...definition,
        isSchedule: true,
        ...(timetable.isExclusive && { concurrency: 1 }),
        handler: (_, job) => handler(toRun(job) as never, job),
      },
      timetable,
    );
    this.#timetables.add(timetable);
    if (isWorker) {
      void timetable.catchUp();
      this.#loop.wake(host.ttlMs);
    }
    return this.#createHandle(timetable, queue);
  }

  /** Creates the runs that are due for all schedules, and throws if that fails. */
  async openDueRuns(): Promise<void> {
    await Promise.all([...this.#timetables].map((timetable) => timetable.catchUpOrThrow()));
  }

  drain(): void {
    for (const timetable of this.#timetables) timetable.stop();
    this.#timetables.clear();
  }

  #createHandle(timetable: Timetable, queue: Queue): DatabaseSchedule {
    const { name } = timetable;
    return {
      name,
      triggerAndWait: async (options = {}) =>
        await waitForResult(
          this.#worker,
          { ...parseLimits(options, { extra: 'boolean', includeOrdered: 'boolean' }), name },
          async () => {
            const { trigger } = await import('../operator/schedules.ts');
            await timetable.catchUp();
            const { id } = await trigger(this.#tables, name, options);
            return {
              name,
              id,
              key: this.#tables.keyOfJob(name, id),
              enqueue_id: null,
              isNew: false,
            };
          },
        ),
      stop: async (options = {}) => {
        const drainMs = parseDrain(options) ?? Infinity;
        if (timetable.isWorker) await timetable.catchUp();
        timetable.stop();
        this.#timetables.delete(timetable);
        await queue.takeDue();
        await this.#worker.remove(queue, drainMs);
      },
    };
  }

  async #poll(): Promise<number | undefined> {
    const tables = this.#tables;
    const timetables = [...this.#timetables].filter(({ isWorker }) => isWorker);
    if (timetables.length === 0) return undefined;
    const all = select('schedules', { where: { namespace: tables.namespace } });
    const names = timetables.map(({ name }) => name);
    const [rows, workers, plainJobs] = await tables.send([
      all,
      selectLiveWorkers(tables),
      this.#stranded.countPlainJobs(names),
    ]);
    const byName = new Map(rows.map((row) => [row.name, row]));
    const live = workers.flatMap((row) =>
      listPolledTypes(row).map((type) => ({ ...type, key: row.key })),
    );
    for (const timetable of timetables) {
      const definers = live.filter(({ name, isSchedule }) => name === timetable.name && isSchedule);
      timetable.onPoll(byName.get(timetable.name), new Set(definers.map(({ key }) => key)));
    }
    await this.#stranded.onPoll(plainJobs, live);
    return tables.host.ttlMs;
  }
}

function toRunFailure(failure: Failure): ScheduledRunFailure {
  return { ...failure, scheduledAt: new Date(failure.id) };
}

function toRun({ id, attempt, signal }: Job<never, unknown>): DatabaseScheduledRun {
  return { id, attempt, signal, scheduledAt: new Date(id) };
}
