/** Reports what happens to the ticks of one schedule, to the observer and the log of the client. */

import { isTransient } from '../../engine/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { ClientContext } from '../context.ts';
import type { Grant } from '../grant.ts';
import type { LogLevel } from '../log.ts';
import type { TickEnd } from '../report/instrumentation.ts';
import { LATE_MS_MAX, MISSED } from './rules.ts';
import { describeError } from './run-work.ts';
import type { OpenTick, ScheduleState } from './state.ts';
import type { Change } from './store.ts';
import { tickId } from './tick.ts';

/**
 * An error is logged after this many failed tries of the lock, one per second. If another process of the schedule held
 * the lock, it would have changed the state long before.
 */
const BLOCKED_TRIES = 10;

export class ScheduleReporter {
  readonly #schedule: string;
  readonly #context: ClientContext;
  readonly #createdMs: number;
  /** How many tries have found the lock held while the state had this version. */
  #blocked = { version: 0, tries: 0 };

  constructor(schedule: string, context: ClientContext) {
    this.#schedule = schedule;
    this.#context = context;
    this.#createdMs = Math.floor(context.clock.wall());
  }

  onChange({ started, reports = [] }: Change): void {
    const { clock, instrumentation } = this.#context;
    if (started) {
      const lateMs = clock.wall() - started.atMs;
      this.#explainEarlierTick(started);
      const isTakeover = started.attempts > started.failures + 1;
      const event = { schedule: this.#schedule, attempt: started.attempts, isTakeover, lateMs };
      instrumentation?.notify((observer) => observer.onTickStart?.(event));
    }
    for (const { state, why } of reports) this.#onEnd(why === MISSED ? MISSED : state);
  }

  /** Logs why an overdue tick runs, because work that runs at the start of a program surprises its operator. */
  #explainEarlierTick({ atMs, attempts }: OpenTick): void {
    if (attempts > 1 || atMs >= this.#createdMs) return;
    const id = tickId(this.#schedule, atMs);
    this.log('info', `${id} runs now, because it was due before this process had the schedule`);
  }

  /**
   * Logs an error if the decided moment is in the future. Otherwise a clock that was ahead would stall the schedule
   * without explanation.
   */
  onDecided({ decidedMs, by }: ScheduleState): void {
    if (decidedMs <= this.#context.clock.wall() + LATE_MS_MAX) return;
    const schedule = this.#schedule;
    const untilText = new Date(decidedMs).toISOString();
    const text = `schedule "${schedule}" does not run until ${untilText}: the clock of ${by} was ahead, or that of this machine is behind. Correct it, and then remove the schedule: holdfast cron rm ${schedule}`;
    this.#context.log('error', text, { schedule });
  }

  /**
   * Logs an error if the lock stays held. Otherwise a lock or an election with the name of the schedule would block it
   * silently.
   */
  onLockTry(lock: string, version: number, isAcquired: boolean): void {
    if (isAcquired || version !== this.#blocked.version) this.#blocked = { version, tries: 0 };
    if (isAcquired) return;
    this.#blocked.tries++;
    if (this.#blocked.tries !== BLOCKED_TRIES) return;
    const advice = `a schedule needs no other lock or election of its name (holdfast lock who ${lock})`;
    this.log('error', `a tick cannot start, because "${lock}" is held: ${advice}`);
  }

  /** An attempt has lost its lock, and its outcome does not count. */
  onRefused({ atMs, isAtMostOnce }: OpenTick, { lossReason }: Grant, error: unknown): void {
    const text = `${tickId(this.#schedule, atMs)} is not recorded, and ${isAtMostOnce ? 'counts as failed' : 'runs again'}`;
    // Work that blocks the event loop does so in each attempt, so this must be visible without a log.
    const advice =
      ' (work that blocks the event loop needs a longer `ttl`, or a thread of its own)';
    if (lossReason === 'suspended') this.onError(error, text + advice, 'error');
    else this.onError(error, text);
    this.#onEnd('refused');
  }

  /** The default level is meant for work that is retried. */
  onError(error: unknown, message: string, level: LogLevel = levelOfRetry(error)): void {
    if (!this.#context.closing()) this.log(level, `${message}: ${describeError(error)}`, error);
  }

  log(level: LogLevel, message: string, error?: unknown): void {
    const fields = { schedule: this.#schedule, ...(error !== undefined && { error }) };
    this.#context.log(level, `schedule "${this.#schedule}": ${message}`, fields);
  }

  #onEnd(result: TickEnd['result']): void {
    const event = { schedule: this.#schedule, result };
    this.#context.instrumentation?.notify((observer) => observer.onTickEnd?.(event));
  }
}

/** A lost grant, a lost session and an outage are expected, so they are only warnings. */
function levelOfRetry(error: unknown): LogLevel {
  const isLost = HoldfastError.is(error, 'grant-lost') || HoldfastError.is(error, 'session-lost');
  return isLost || isTransient(error) ? 'warn' : 'error';
}
