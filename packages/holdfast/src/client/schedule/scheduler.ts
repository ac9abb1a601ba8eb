import { sleep } from '../../base/clock.ts';
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import type { StoredRecord } from '../../engine/contract.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { type Duration, parseDuration, parseDurationStrict } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkName } from '../../model/names.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import type { ClientContext } from '../context.ts';
import type { WaitOptions } from '../limits.ts';
import { withLimits } from '../limits.ts';
import type { Log } from '../log.ts';
import { Group, type Membership } from '../recipes/group.ts';
import type { SchedulerStatus } from '../report/instrumentation.ts';
import { findDayWithoutRun } from './clock-changes.ts';
import { processName } from './definition.ts';
import { cronOf, firstTickAfter, type Recurrence } from './expression.ts';
import { RETRY_MS } from './recorder.ts';
import { parseScheduleKey, parseState, SCHEDULERS, schedulesPrefix, statusOf } from './records.ts';
import { OPEN_MAX, type Rules } from './rules.ts';
import { ROUND_MS, ScheduleRunner, type ScheduleSettings } from './runner.ts';
import type { Schedule } from './schedule.ts';
import { type ScheduleWork, tickId } from './tick.ts';

export interface ScheduleOptions {
  /** The time zone of the expression, such as `Europe/Berlin`. Default `UTC`. */
  readonly timeZone?: string | undefined;
  /**
   * What happens to ticks that were due while no process could run them: `skip` them, run the newest one `once`
   * (default), or run `all`, at most `missedMax` of them.
   */
  readonly missed?: 'skip' | 'once' | 'all' | undefined;
  /** Default 100, which is also the maximum. */
  readonly missedMax?: number | undefined;
  /**
   * What happens to a tick that becomes due while the previous one runs: `skip` it (default), run `one-more` after
   * it, `cancel` the previous one, or `allow` both to run.
   */
  readonly overlap?: 'skip' | 'one-more' | 'cancel' | 'allow' | undefined;
  /** How often a tick is repeated after its work has thrown an error. Default 0. */
  readonly retries?: number | undefined;
  /** Never repeats work that has begun. After an error, a crash or a hand-over, the tick has failed. */
  readonly atMostOnce?: boolean | undefined;
  /** The pause before the first retry. It doubles with each further one. Default 10 s. */
  readonly backOff?: Duration | undefined;
  /** The signal of an attempt aborts after this time. Default: none. */
  readonly timeLimit?: Duration | undefined;
  /** The history keeps this many reports, those of the newest ticks. Default 100, at most 1,000. */
  readonly historyMax?: number | undefined;
}

const OPTIONS: OptionNames<ScheduleOptions> = {
  timeZone: 'string',
  missed: true,
  missedMax: 'number',
  overlap: true,
  retries: 'number',
  atMostOnce: 'boolean',
  backOff: true,
  timeLimit: true,
  historyMax: 'number',
};
const MISSED: readonly string[] = ['skip', 'once', 'all'] satisfies Rules['missed'][];
const OVERLAP: readonly string[] = [
  'skip',
  'one-more',
  'cancel',
  'allow',
] satisfies Rules['overlap'][];

const DEFINED_AT_ONCE = 50;
/** Thousands of ticks may be due at midnight. If all started at once, each try would time out in the queue. */
const STARTED_AT_ONCE = 50;
/** The upper limit of `historyMax`, because each tick reads the whole history. */
const HISTORY_MAX = 1_000;

export class Scheduler {
  readonly #context: ClientContext;
  readonly #schedules = new Map<string, ScheduleRunner>();
  /** Stopped schedules that a new schedule of the same name has replaced. Their attempts may still have to be cancelled. */
  readonly #replaced = new Set<ScheduleRunner>();
  /** The keys of all running ticks, without the prefix. Includes schedules that this process may add later. */
  readonly #runningKeys = new Set<string>();
  /** The watch has delivered the initial state of the schedules. */
  #isFollowing = false;
  /** The engine's history in the last event of the watch. Another one means that the engine has lost data. */
  #history: string | undefined;
  #member: Membership | undefined;
  /** Schedules that are not stored yet, or whose expression may have changed. */
  readonly #unstored = new Set<ScheduleRunner>();
  #isDefining = false;
  readonly #starts = new ConcurrencyLimit(STARTED_AT_ONCE);
  #hasStarted = false;

  constructor(context: ClientContext) {
    this.#context = context;
  }

  /** Errors: `invalid-argument`. */
  add(name: string, when: Recurrence, work: ScheduleWork, options: ScheduleOptions): Schedule {
    const { namespace, closing, drain, clock, log, requests } = this.#context;
    if (closing() || drain.signal.aborted)
      throw new HoldfastError('closed', 'the client has been closed');
    checkName(name, namespace);
    if (typeof work !== 'function')
      throw invalidSchedule(
        'expected schedule(name, when, work, options), with a function as the work',
      );
    const former = this.#schedules.get(name);
    if (former && !former.isStopped) {
      throw invalidSchedule(`this client already has a schedule "${name}": stop it first`);
    }
    const settings = checkSchedule({ name, when, options }, clock.wall(), log);
    // Each of these ticks has its own lock, whose name is longer.
    if (settings.overlap === 'allow') checkName(tickId(name, 0), namespace);
    const schedule = new ScheduleRunner(this.#context, {
      name,
      settings,
      work,
      starts: this.#starts,
    });
    void schedule.startWhenDue();
    if (former && !former.hasEnded) this.#replaced.add(former);
    this.#schedules.set(name, schedule);
    for (const key of this.#runningKeys) {
      const { name: running, atMs = 0 } = parseScheduleKey(key);
      if (running === name) schedule.setRunning(atMs, true);
    }
    requests.inClientContext(() => {
      if (!this.#hasStarted) void this.#run();
      this.#define([schedule]);
    });
    return schedule;
  }

  /**
   * Stores the schedule of this name, or all of them, unless that has happened in the background. Returns the options
   * with the time that is left for the rest of the call.
   */
  async ensureStored(name: string | undefined, options: WaitOptions = {}): Promise<WaitOptions> {
    const { clock } = this.#context;
    const own = name === undefined ? [...this.#schedules.values()] : [this.#schedules.get(name)];
    const unstored = own.filter((schedule) => schedule?.mustBeStored);
    if (unstored.length === 0) return options;
    const startMs = clock.now();
    await withLimits(this.#context, options, async (signal) => {
      for (const schedule of unstored) await schedule!.ensureStored({ signal });
    });
    const waitMs = parseDuration(options.wait ?? 0, 'wait');
    const leftMs = Math.max(Math.round(startMs + waitMs - clock.now()), 1);
    return waitMs === 0 ? options : { ...options, wait: leftMs };
  }

  /** Starts no further ticks. Resolves when the running ones have ended. */
  stopAll(): Promise<unknown> {
    return Promise.all([...this.#schedules.values()].map((schedule) => schedule.stop()));
  }

  /** Runs the loops in the background, and keeps the process alive, until the client closes. */
  async #run(): Promise<void> {
    this.#hasStarted = true;
    const signal = this.#context.closed;
    refProcess();
    const read = (): SchedulerStatus => this.#status();
    this.#context.instrumentation?.notify((observer) => observer.onScheduler?.({ read, signal }));
    void this.#repeat(() => this.#joinGroup(signal), signal);
    void this.#repeat(() => this.#setTimers(signal), signal);
    void this.#repeat(() => this.#maintain(signal), signal);
    await this.#repeat(() => this.#follow(), signal);
    unrefProcess();
  }

  /** Repeats the work until the client closes. */
  async #repeat(work: () => Promise<void>, signal: AbortSignal): Promise<void> {
    const { clock, log, closing } = this.#context;
    while (!signal.aborted && !closing()) {
      try {
        await work();
      } catch (error) {
        if (signal.aborted || closing()) return;
        log('error', `schedules: trying again: ${error}`, { schedule: '', error });
        await sleep(clock, ROUND_MS, signal).catch(() => {});
      }
    }
  }

  #status(): SchedulerStatus {
    const wallMs = this.#context.clock.wall();
    const stored = [...this.#schedules.values()].flatMap((schedule) => schedule.stored ?? []);
    return {
      isUp: this.#isFollowing && this.#member?.held === true,
      schedules: stored.map((schedule) => statusOf(schedule, wallMs)),
    };
  }

  /** Resolves when the session was lost. */
  async #joinGroup(signal: AbortSignal): Promise<void> {
    const value = processName(this.#context);
    const group = new Group(SCHEDULERS, this.#context, { isInternal: true });
    const member = await group.join({ value, signal });
    this.#member = member;
    void this.#defineUnstored();
    await new Promise<void>((resolve) => member.onEnd(resolve));
  }

  /** Awaits nothing but the sleep, because a delayed round could miss a tick. */
  async #setTimers(signal: AbortSignal): Promise<void> {
    await sleep(this.#context.clock, ROUND_MS, signal);
    for (const schedule of this.#replaced) {
      if (schedule.hasEnded) this.#replaced.delete(schedule);
      schedule.setTimer();
    }
    for (const [name, schedule] of this.#schedules) {
      if (schedule.hasEnded) this.#schedules.delete(name);
      schedule.setTimer();
      if (schedule.isStopped) continue;
      // A removed schedule comes back while a process has it.
      if (!schedule.stored || schedule.wasClockSet) this.#define([schedule]);
    }
  }

  async #maintain(signal: AbortSignal): Promise<void> {
    const { clock } = this.#context;
    await sleep(clock, ROUND_MS, signal);
    await this.#replaceExpressions();
  }

  /**
   * The process that started last decides about the expression. It may have had older code than the others, for
   * instance because it was restarted during a deployment. So when it has ended, the other processes store their
   * expression again.
   */
  async #replaceExpressions(): Promise<void> {
    const others = [...this.#schedules.values()].filter(({ otherDefiner }) => otherDefiner);
    if (others.length === 0) return;
    const members = await new Group(SCHEDULERS, this.#context).members();
    const alive = new Set(members.map(({ value }) => value));
    for (const schedule of others) {
      const { otherDefiner } = schedule;
      if (otherDefiner && !alive.has(otherDefiner)) await schedule.define(otherDefiner);
    }
  }

  async #follow(): Promise<void> {
    const { reader, namespace, closed } = this.#context;
    const prefix = schedulesPrefix(namespace);
    const events = reader.followRecords(prefix, closed);
    for await (const { history, isWhole, records, deleted } of events) {
      const isLoss = this.#history !== undefined && history !== this.#history;
      this.#history = history;
      if (isWhole) {
        this.#runningKeys.clear();
        for (const schedule of [...this.#schedules.values(), ...this.#replaced])
          schedule.reset(isLoss);
      }
      for (const record of records) this.#apply(record.key.slice(prefix.length), record);
      for (const key of deleted) this.#apply(key.slice(prefix.length), undefined);
      if (isWhole) this.#findMissing(isLoss);
      if (this.#isFollowing) continue;
      this.#isFollowing = true;
      void this.#defineUnstored();
    }
  }

  /** Stores lost schedules at once, because their ticks would otherwise wait for the next round. */
  #findMissing(isLoss: boolean): void {
    const missing = [...this.#schedules.values()].filter((one) => !one.stored && !one.isStopped);
    for (const schedule of missing) schedule.noteMissing();
    if (isLoss) this.#define(missing);
  }

  #define(schedules: Iterable<ScheduleRunner>): void {
    for (const schedule of schedules) this.#unstored.add(schedule);
    void this.#defineUnstored();
  }

  /** Stores the schedules with limited concurrency, because thousands of simultaneous requests would time out. */
  async #defineUnstored(): Promise<void> {
    // Waits for the membership, because other processes replace the expression of a process that is not in the group.
    if (this.#isDefining || !this.#isFollowing || !this.#member) return;
    this.#isDefining = true;
    const failed: ScheduleRunner[] = [];
    const defineNext = async (): Promise<void> => {
      for (const schedule of this.#unstored) {
        this.#unstored.delete(schedule);
        if (!(await schedule.define())) failed.push(schedule);
      }
    };
    const { clock, closing } = this.#context;
    const retry = (): void => {
      if (!closing()) this.#define(failed.filter(({ isStopped }) => !isStopped));
    };
    await Promise.all(Array.from({ length: DEFINED_AT_ONCE }, defineNext));
    this.#isDefining = false;
    if (this.#unstored.size > 0) void this.#defineUnstored();
    if (failed.length > 0) clock.wakeAt(clock.now() + RETRY_MS, retry, true);
  }

  /** Tells the runners of a schedule that its state or the key of a running tick was written or deleted. */
  #apply(key: string, record: StoredRecord | undefined): void {
    const isDeleted = record === undefined;
    const { name, atMs } = parseScheduleKey(key);
    if (isDeleted) this.#runningKeys.delete(key);
    else if (atMs !== undefined) this.#runningKeys.add(key);
    for (const schedule of [this.#schedules.get(name), ...this.#replaced]) {
      if (schedule?.name !== name) continue;
      if (atMs !== undefined) schedule.setRunning(atMs, !isDeleted);
      else if (record) schedule.update(parseState(record));
      else {
        schedule.update(undefined);
        schedule.noteMissing();
      }
    }
  }
}

/** Checks the arguments of a schedule, and warns of a day on which it would not run. Errors: `invalid-argument`. */
export function checkSchedule(
  { name, when, options }: { name: string; when: Recurrence; options: ScheduleOptions },
  nowMs: number,
  log: Log,
): ScheduleSettings {
  const settings = parseSettings(cronOf(when), options);
  if (typeof when === 'object' && settings.timeZone !== 'UTC')
    throw invalidSchedule('an interval has no time zone: for a local time, use a cron expression');
  firstTickAfter(settings, nowMs);
  const day = findDayWithoutRun(settings, nowMs);
  const text = `schedule "${name}" does not run on ${day}, because the clocks skip its hour: write the minutes as numbers, such as "0 2 * * *", to run at the change`;
  if (day) log('warn', text, { schedule: name });
  return settings;
}

/** Errors: `invalid-argument`. `firstTickAfter` checks the expression. */
export function parseSettings(cron: string, options: ScheduleOptions): ScheduleSettings {
  checkOptions(options, OPTIONS);
  const { timeZone = 'UTC', missed = 'once', overlap = 'skip', missedMax = 100 } = options;
  const { retries = 0, backOff = '10s', timeLimit, historyMax = 100 } = options;
  const { atMostOnce = false } = options;
  if (atMostOnce && retries > 0)
    throw invalidSchedule(
      'retries: a tick with atMostOnce is never repeated, so leave out one of the two',
    );
  if (!MISSED.includes(missed))
    throw invalidSchedule(`missed: expected one of ${MISSED.join(', ')}`);
  if (!OVERLAP.includes(overlap))
    throw invalidSchedule(`overlap: expected one of ${OVERLAP.join(', ')}`);
  if (!Number.isInteger(missedMax) || missedMax < 1 || missedMax > OPEN_MAX) {
    throw invalidSchedule(`missedMax: expected a whole number from 1 to ${OPEN_MAX}`);
  }
  if (!Number.isInteger(historyMax) || historyMax < 1 || historyMax > HISTORY_MAX) {
    throw invalidSchedule(`historyMax: expected a whole number from 1 to ${HISTORY_MAX}`);
  }
  return {
    cron,
    timeZone,
    missed,
    missedMax,
    overlap,
    retries,
    atMostOnce,
    historyMax,
    backOffMs: parseDurationStrict(backOff, 'backOff'),
    timeLimitMs: timeLimit === undefined ? undefined : parseTimeLimit(timeLimit),
  };
}

function parseTimeLimit(timeLimit: Duration): number {
  const ms = parseDurationStrict(timeLimit, 'timeLimit');
  if (ms > 0) return ms;
  throw invalidSchedule(
    '`timeLimit` of 0 would end each attempt at once: leave it out for no limit',
  );
}

function invalidSchedule(message: string): HoldfastError {
  return invalidArgument(`schedule: ${message}`);
}
