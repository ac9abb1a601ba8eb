/**
 * Turns the due moments of one schedule into jobs, by the rules of `rules.ts`. Every replica tries. The runs
 * are inserted in the transaction that advances the schedule's row, so a late replica adds nothing.
 */
import { type Expression, LATE_MS_MAX } from '../../client/schedule/expression.ts';
import type { Send } from '../host.ts';
import { ACTIVE, changeJob, selectLiveWorkers, toCancelled, updateJob } from '../job-rows.ts';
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
  'attempts',
  'worker',
  'scheduled_at',
  'requested_at',
  'started_at',
  'updated_at',
  'failures',
  'retention_ms',
  'ordering_hash',
] as const;
type OpenRun = Pick<JobRow, (typeof OPEN_COLUMNS)[number]>;

export class Timetable implements Selector {
  readonly name: string;
  readonly isExclusive: boolean;
  readonly #worker: Worker;
  readonly #tables: Tables;
  readonly #settings: Rules & Expression;
  readonly #key: string;
  readonly #loop: Loop;
  /** Since when the pattern of this process should apply, as long as it is not stored. */
  #definesFromMs: number | undefined;
  /** The worker of the stored pattern, if the last poll has found it gone. */
  #lostDefiner: string | undefined;
  /** The `decided_at` for which a wrong clock was last logged. */
  #reportedMs: number | undefined;
  #isStopped = false;
  #cancelTimer = (): void => {};

  constructor(worker: Worker, name: string, settings: Rules & Expression) {
    const { tables } = worker.services;
    this.name = name;
    this.isExclusive = settings.overlap !== 'allow';
    this.#worker = worker;
    this.#tables = tables;
    this.#settings = settings;
    this.#key = tables.keyOf(name);
    this.#loop = new Loop(tables, `start the runs of "${name}"`, () => this.#advance());
    this.#definesFromMs = tables.calendarNow();
  }

  /** Stores the schedule if need be, and decides the runs that are due. */
  catchUp(): Promise<void> {
    return this.#loop.runOnce();
  }

  /** Sets the timer from the stored row. If its definer has gone, stores this process's pattern instead. */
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

  /** The runs that may begin: the oldest, unless they may overlap. During a pause, only those that were requested after it. */
  async listKeys(): Promise<string[]> {
    const [[row], open] = await this.#tables.send([this.#selectRow(), this.#selectOpen()]);
    if (this.isExclusive && open.some(({ state }) => state === 'running')) return [];
    const ready = open.filter((run) => (run.requested_at ?? 0) >= (row?.paused_at ?? 0));
    return ready.slice(0, this.isExclusive ? 1 : undefined).map(({ key }) => key);
  }

  /**
   * Returns false if this process should replace the definition. The pattern of the newest process applies while that is
   * alive. So a deployment changes it, and a rollback restores it.
   */
  #acceptDefiner(row: ScheduleRow, liveWorkers: ReadonlySet<string>): boolean {
    if (liveWorkers.has(row.defined_by)) {
      this.#lostDefiner = undefined;
      return true;
    }
    const isNewlyLost = this.#lostDefiner !== row.defined_by;
    this.#lostDefiner = row.defined_by;
    const isOwnPattern =
      row.cron === this.#settings.cron && row.time_zone === this.#settings.timeZone;
    // The replicas that share the pattern of a lost definer get one poll to take its place.
    return isNewlyLost && !isOwnPattern;
  }

  /** One round of the loop. It needs a transaction only if a moment is due, or the pattern must be stored. */
  async #advance(): Promise<undefined> {
    const tables = this.#tables;
    if (this.#isStopped) return;
    // Other replicas would replace the pattern of a process that they take for dead.
    if (this.#definesFromMs !== undefined) await this.#worker.announce();
    const [[seen]] = await tables.send([this.#selectRow()]);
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

  /** Cancels a running run if a newer one was opened after it had started. */
  async #cancelOvertaken(): Promise<void> {
    const tables = this.#tables;
    const [open] = await tables.send([this.#selectOpen()]);
    // Missed runs that wait in a row do not overtake each other.
    const isOvertaken = (row: OpenRun) =>
      open.some((next) => next.attempts === 0 && next.updated_at > row.started_at!);
    for (const row of open.filter((run) => run.state === 'running' && isOvertaken(run))) {
      const change = { ...toCancelled(tables, row), error: 'the next run was due' };
      await changeJob(tables, { row, change }, {});
      for (const attempt of this.#worker.services.lease.attempts)
        if (attempt.row.key === row.key) attempt.confirm(false);
    }
  }

  /** Locks the schedule's row, which it creates if need be, and reads it with its open runs. */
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
      (run) => run.state === 'running' && live.some((one) => one.key === run.worker),
    );
    return { stored: stored!, open, running };
  }

  /** The runs that are due under an old pattern are decided first. A new pattern applies only from now on. */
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

  /** The columns that store the pattern of this process. */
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

  /** Skips the waiting runs that a newer one replaces, except those that a person has requested. */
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

  /** Going back could repeat a run, so the schedule waits for the clock. */
  #reportWrongClock({ decided_at }: ScheduleRow): void {
    if (decided_at < this.#tables.calendarNow() + LATE_MS_MAX || decided_at === this.#reportedMs)
      return;
    this.#reportedMs = decided_at;
    const text = `"${this.name}" has no run before ${new Date(decided_at).toISOString()}, because the database's clock has been there already. If it was wrong then, delete the schedule's row`;
    this.#tables.host.log('error', text, { schedule: this.name });
  }

  #isDue({ next_at }: ScheduleRow): boolean {
    return next_at !== null && next_at <= this.#tables.calendarNow();
  }

  #wakeWhenDue({ next_at }: ScheduleRow): void {
    const { host } = this.#tables;
    const clock = host.test?.clock ?? host.clock;
    this.#cancelTimer();
    if (next_at === null || this.#isStopped) return;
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

function toMoments({ cron, time_zone, next_at, decided_at, paused_at }: ScheduleRow): Moments {
  return {
    cron,
    timeZone: time_zone,
    nextMs: next_at ?? undefined,
    decidedMs: decided_at,
    paused: paused_at !== null,
  };
}
