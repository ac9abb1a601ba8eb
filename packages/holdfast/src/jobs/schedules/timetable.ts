/**
 * Creates a job for each of a schedule's due runs, following `rules.ts`. Every replica tries to do
 * this. Runs are inserted in the same transaction that advances the schedule's row, so a slower
 * replica can't add duplicates.
 */
import { type Expression, LATE_MS_MAX } from '../../client/schedule/expression.ts';
import { ATTEMPT_COLUMNS, closeAttempt } from '../history.ts';
import type { Send } from '../host.ts';
import {
  ACTIVE,
  changeJob,
  isFailing,
  listPolledTypes,
  selectLiveWorkers,
  toCancelled,
  updateJob,
} from '../job-rows.ts';
import { Loop } from '../loop.ts';
import type { JobRow, ScheduleRow } from '../store/schema.ts';
import { toKey } from '../store/schema.ts';
import { hold, insert, type Statement, select, update } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';
import type { Selector } from '../worker/queue.ts';
import type { Worker } from '../worker/worker.ts';
import {
  decideRuns,
  findReplaced,
  isCatchingUp,
  type Moments,
  REPLACED,
  type Rules,
  redefine,
} from './rules.ts';
import { newRun, runsOf, trimHistory } from './run-rows.ts';

const OPEN_COLUMNS = [
  'key',
  'state',
  'attempt_id',
  'worker',
  'scheduled_at',
  'requested_at',
  'updated_at',
  'failures',
  'retention_ms',
  'ordering_hash',
  ...ATTEMPT_COLUMNS,
] as const;
type OpenRun = Pick<JobRow, (typeof OPEN_COLUMNS)[number]>;

export class Timetable implements Selector {
  readonly name: string;
  readonly isExclusive: boolean;
  /** If this is false, the timetable doesn't set any timers, and only advances when it's asked to. */
  readonly isWorker: boolean;
  readonly #worker: Worker;
  readonly #tables: Tables;
  readonly #settings: Rules & Expression;
  readonly #key: string;
  readonly #loop: Loop;
  /**
   * When this process's cron expression should take effect. It's cleared once the expression is
   * stored.
   */
  #definesFromMs: number | undefined;
  /** The worker that stored the current expression, if the last poll found that it's gone. */
  #lostDefiner: string | undefined;
  /** The `decided_at` for which a wrong clock was last logged. */
  #reportedMs: number | undefined;
  #isStopped = false;
  #cancelTimer = (): void => {};

  constructor(
    worker: Worker,
    name: string,
    settings: Rules & Expression & { readonly isWorker: boolean },
  ) {
    const { tables } = worker.services;
    this.name = name;
    this.isExclusive = settings.overlap !== 'allow';
    this.isWorker = settings.isWorker;
    this.#worker = worker;
    this.#tables = tables;
    this.#settings = settings;
    this.#key = tables.keyOf(name);
    this.#loop = new Loop(tables, `start scheduled runs for "${name}"`, () => this.#advance());
    this.#definesFromMs = tables.calendarNow();
  }

  /** Stores the schedule if necessary, and opens or skips the runs that are due. */
  catchUp(): Promise<void> {
    return this.#loop.runOnce();
  }

  catchUpOrThrow(): Promise<void> {
    return this.#loop.runOrThrow();
  }

  /**
   * Sets the timer from the stored row. If the worker that defined it is gone, stores this
   * process's expression instead.
   */
  onPoll(row: ScheduleRow | undefined, liveWorkers: ReadonlySet<string>): void {
    if (row) this.#reportWrongClock(row);
    if (row && this.#acceptDefiner(row, liveWorkers)) {
      this.#wakeWhenDue(row);
      return;
    }
    this.#definesFromMs ??= this.#tables.calendarNow();
    this.#loop.wake();
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancelTimer();
  }

  /**
   * Returns the runs that may start, which is only the oldest unless overlap is allowed. While the
   * schedule is paused, only runs requested since the pause qualify, and those that just need their `onFailure`.
   */
  async listKeys(): Promise<string[]> {
    const [[row], open] = await this.#tables.send([this.#selectRow(), this.#selectOpen()]);
    if (this.isExclusive && open.some(({ state }) => state === 'running')) return [];
    const ready = open.filter(
      (run) => isFailing(run) || (run.requested_at ?? 0) >= (row?.paused_at ?? 0),
    );
    return ready.slice(0, this.isExclusive ? 1 : undefined).map(({ key }) => key);
  }

  /**
   * Returns false if this process should replace the stored definition. The newest process's
   * expression applies for as long as that process is alive, so a deploy changes the schedule and a
   * rollback restores it.
   */
  #acceptDefiner(row: ScheduleRow, liveWorkers: ReadonlySet<string>): boolean {
    if (liveWorkers.has(row.defined_by)) {
      this.#lostDefiner = undefined;
      return true;
    }
    const isNewlyLost = this.#lostDefiner !== row.defined_by;
    this.#lostDefiner = row.defined_by;
    // If our expression differs from the stored one, we wait one poll before replacing it, so that
    // a replica that has the stored expression can take over from the missing worker first.
    return isNewlyLost && !this.#hasOwnExpression(row);
  }

  #hasOwnExpression({ cron, time_zone }: ScheduleRow): boolean {
    return cron === this.#settings.cron && time_zone === this.#settings.timeZone;
  }

  /**
   * Whether a process that isn't a worker should store its own cron expression. It has no lease to
   * show that it's alive, so it never replaces an expression that a live worker for this schedule
   * stored.
   */
  async #shouldDefine(row: ScheduleRow): Promise<boolean> {
    if (this.#hasOwnExpression(row)) return false;
    const [live] = await this.#tables.send([selectLiveWorkers(this.#tables)]);
    const definer = live.find(({ key }) => key === row.defined_by);
    return !definer || !listPolledTypes(definer).some(({ name }) => name === this.name);
  }

  /**
   * Runs one round of the loop. It only opens a transaction if a run is due or the expression has
   * to be stored.
   */
  async #advance(): Promise<undefined> {
    const tables = this.#tables;
    if (this.#isStopped) return;
    // Register as a worker first, or other replicas would assume that we're dead and replace our
    // expression.
    if (this.isWorker && this.#definesFromMs !== undefined) await this.#worker.announce();
    const [[seen]] = await tables.send([this.#selectRow()]);
    if (!this.isWorker && seen)
      this.#definesFromMs = (await this.#shouldDefine(seen)) ? tables.calendarNow() : undefined;
    const isDecided = seen && this.#definesFromMs === undefined && !this.#isDue(seen);
    const row = isDecided
      ? seen
      : await tables.host.transact((send) => this.#decideAndDefine(send));
    this.#definesFromMs = undefined;
    this.#wakeWhenDue(row);
    if (this.#settings.overlap === 'cancel') await this.#cancelOvertaken();
    if (isDecided) return;
    this.#worker.find(this.name)?.wake();
    await trimHistory(tables, this.name, this.#settings.historyMax);
  }

  /** Cancels a run in progress if a newer one came due after it started. */
  async #cancelOvertaken(): Promise<void> {
    const tables = this.#tables;
    const [open] = await tables.send([this.#selectOpen()]);
    // Missed runs that were queued together don't cancel each other.
    const isOvertaken = (row: OpenRun) =>
      open.some((next) => next.attempts === 0 && next.updated_at > row.started_at!);
    for (const row of open.filter((run) => isInProgress(run) && isOvertaken(run))) {
      const cancelled = { ...toCancelled(tables, row), error: 'the next run was due' };
      const change = closeAttempt(tables, { row, change: cancelled }, { outcome: 'cancelled' });
      await changeJob(tables, { row, change }, {});
      this.#worker.abortAttempt({ ...row, name: this.name }, 'cancelled');
    }
  }

  /**
   * Creates the schedule's row if necessary, locks it, and reads it along with its unfinished runs.
   */
  async #lockAndRead(send: Send, nowMs: number) {
    const tables = this.#tables;
    const key = this.#key;
    const first = {
      key,
      namespace: tables.namespace,
      name: this.name,
      paused_at: null,
      revision: 0,
      ...this.#define(undefined, this.#definesFromMs ?? nowMs),
      updated_at: tables.now(),
    };
    const lock = update('schedules', {
      where: { key },
      set: { updated_at: tables.now() },
      increment: 'revision',
    });
    const [_held, _inserted, _locked, [stored], open, live] = await send([
      hold(toKey('schedule', key)),
      insert('schedules', [first]),
      lock,
      this.#selectRow(),
      this.#selectOpen(),
      selectLiveWorkers(tables),
    ]);
    const running = open.filter(
      (run) => isInProgress(run) && live.some((one) => one.key === run.worker),
    );
    return { stored: stored!, open, running };
  }

  /**
   * Handles runs that are due under the old expression first, because a new expression only applies
   * from now on.
   */
  async #decideAndDefine(send: Send): Promise<ScheduleRow> {
    const tables = this.#tables;
    const nowMs = tables.calendarNow();
    const { stored, open, running } = await this.#lockAndRead(send, nowMs);
    const { moments, opened, skipped } = decideRuns(toMoments(stored), this.#settings, {
      dueMs: nowMs,
      openCount: open.length,
      isOverlapping: this.isExclusive && running.some((run) => !this.#isCatchingUp(stored, run)),
    });
    const set =
      this.#definesFromMs === undefined
        ? { next_at: moments.nextMs ?? null, decided_at: moments.decidedMs }
        : this.#define(moments, nowMs);
    const runs = opened.map((atMs) => newRun(tables, this.name, atMs));
    if (skipped) {
      const until = skipped.untilMs ? `, until ${new Date(skipped.untilMs).toISOString()}` : '';
      runs.push({
        ...newRun(tables, this.name, skipped.atMs),
        state: 'skipped',
        error: skipped.why + until,
      });
    }
    await send([
      update('schedules', { where: { key: this.#key }, set }),
      ...(runs.length > 0 ? [insert('jobs', runs)] : []),
      ...this.#skipReplaced(open, opened),
    ]);
    return { ...stored, ...set };
  }

  /** Returns the columns that store this process's expression. */
  #define(present: Moments | undefined, nowMs: number) {
    const { cron, timeZone, nextMs, decidedMs } = redefine(present, this.#settings, nowMs);
    return {
      cron,
      time_zone: timeZone,
      next_at: nextMs ?? null,
      decided_at: decidedMs,
      defined_by: this.#worker.services.lease.key,
    };
  }

  /**
   * Skips the waiting runs that a newer run replaces, except for any that an operator requested.
   */
  #skipReplaced(open: readonly OpenRun[], opened: readonly number[]): Statement[] {
    const runs = [
      ...open.map((row) => ({ atMs: row.scheduled_at!, attempts: row.attempts, row })),
      ...opened.map((atMs) => ({ atMs, attempts: 0, row: undefined })),
    ];
    const rows = findReplaced(runs, this.#settings).flatMap(({ row }) =>
      row?.requested_at === null ? row : [],
    );
    return rows.map((row) => updateJob(this.#tables, row, { state: 'skipped', error: REPLACED }));
  }

  #isCatchingUp(
    row: ScheduleRow,
    { scheduled_at, failures, requested_at, started_at }: OpenRun,
  ): boolean {
    const run = { atMs: scheduled_at!, failures, isRequested: requested_at !== null };
    return isCatchingUp(toMoments(row), this.#settings, {
      run,
      ranMs: this.#tables.now() - started_at!,
    });
  }

  /**
   * If the clock has jumped backward, the schedule waits for it to catch up, because rewinding
   * could repeat a run.
   */
  #reportWrongClock({ decided_at }: ScheduleRow): void {
    if (decided_at < this.#tables.calendarNow() + LATE_MS_MAX || decided_at === this.#reportedMs)
      return;
    this.#reportedMs = decided_at;
    const text = `"${this.name}" won't run before ${new Date(decided_at).toISOString()}, because the database's clock already reached that time and then went backward. If the clock was set too far ahead, delete the schedule's row.`;
    this.#tables.host.log('error', text, { schedule: this.name });
  }

  #isDue({ next_at }: ScheduleRow): boolean {
    return next_at !== null && next_at <= this.#tables.calendarNow();
  }

  #wakeWhenDue({ next_at }: ScheduleRow): void {
    const { host } = this.#tables;
    const clock = host.test?.clock ?? host.clock;
    this.#cancelTimer();
    if (next_at === null || this.#isStopped || !this.isWorker) return;
    const leftMs = next_at - this.#tables.calendarNow();
    if (leftMs <= 0) this.#loop.wake();
    else this.#cancelTimer = clock.wakeAt(clock.now() + leftMs, () => this.#loop.wake(), true);
  }

  #selectRow(): Statement<ScheduleRow[]> {
    return select('schedules', { where: { key: this.#key } });
  }

  #selectOpen(): Statement<OpenRun[]> {
    return select('jobs', {
      columns: OPEN_COLUMNS,
      where: runsOf(this.#tables, this.name, ACTIVE),
      orderBy: ['id'],
    });
  }
}

/** A run whose `onFailure` is running has already ended, so it's neither cancelled by a later run nor a reason to skip one. */
function isInProgress(run: OpenRun): boolean {
  return run.state === 'running' && !isFailing(run);
}

function toMoments({ cron, time_zone, next_at, decided_at, paused_at }: ScheduleRow): Moments {
  return {
    cron,
    timeZone: time_zone,
    nextMs: next_at ?? undefined,
    decidedMs: decided_at,
    paused: paused_at !== null,
  };
}
