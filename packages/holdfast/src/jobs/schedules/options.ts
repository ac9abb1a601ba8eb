/** Options for `holdfast.schedule`, and for jobs defined with `cron`. */
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { type HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import type { ScheduledRunFailure } from '../failure.ts';
import { OPEN_MAX, type Rules } from './rules.ts';

export interface DatabaseScheduleOptions<Tx = unknown> {
  /** The time zone for the cron expression, such as `Europe/Berlin`. Defaults to `UTC`. */
  readonly timeZone?: string | undefined;
  /**
   * What to do about runs that came due while no process was available:
   *
   * - `once` (default) runs only the most recent one.
   * - `all` runs all of them, up to `missedMax`.
   * - `skip` skips them.
   */
  readonly missed?: 'skip' | 'once' | 'all' | undefined;
  /**
   * How many missed runs `missed: 'all'` catches up on. Defaults to 100, which is also the maximum.
   */
  readonly missedMax?: number | undefined;
  /**
   * What to do when a run comes due while the previous one is still in progress:
   *
   * - `skip` (default) skips the new run.
   * - `one-more` runs once more after the previous run finishes.
   * - `cancel` cancels the previous run.
   * - `allow` runs both at the same time.
   */
  readonly overlap?: 'skip' | 'one-more' | 'cancel' | 'allow' | undefined;
  /** How many times to retry a run whose callback throws. Defaults to 0. */
  readonly retries?: number | undefined;
  /** Never starts a run twice. An error, a crash, or a shutdown fails it instead. */
  readonly atMostOnce?: boolean | undefined;
  /** The delay before the first retry, which doubles each time. Defaults to 10 seconds. */
  readonly backoff?: Duration | undefined;
  /** Fails an attempt and aborts its signal after this long. There's no timeout by default. */
  readonly timeout?: Duration | undefined;
  /** How many recent runs to keep in the history. Defaults to 100, and can be up to 1,000. */
  readonly historyMax?: number | undefined;
  /**
   * Whether this process runs the schedule in the background. With `false`, it only does so during
   * `runDueJobs`. Defaults to `true`, which isn't allowed in a serverless function.
   * @beta
   */
  readonly worker?: boolean | undefined;
  /**
   * Runs when a run finally fails, including after a timeout or its last crash. Its writes through
   * `tx` commit exactly once, like those of a job's `onFailure`.
   * @beta
   */
  readonly onFailure?: ((tx: Tx, failure: ScheduledRunFailure) => unknown) | undefined;
}

const OPTIONS: OptionNames<DatabaseScheduleOptions> = {
  timeZone: 'string',
  missed: true,
  missedMax: 'number',
  overlap: true,
  retries: 'number',
  atMostOnce: 'boolean',
  backoff: true,
  timeout: true,
  historyMax: 'number',
  worker: 'boolean',
  onFailure: 'function',
};
const MISSED: readonly string[] = ['skip', 'once', 'all'] satisfies Rules['missed'][];
const OVERLAP: readonly string[] = [
  'skip',
  'one-more',
  'cancel',
  'allow',
] satisfies Rules['overlap'][];

/** `historyMax` is capped because every run reads the whole history. */
const HISTORY_MAX = 1_000;

/** Throws `invalid-argument` if an option is invalid. */
export function parseRules(options: DatabaseScheduleOptions): Rules {
  checkOptions(options, OPTIONS);
  const { missed = 'once', overlap = 'skip', missedMax = 100, historyMax = 100 } = options;
  const { retries = 0, timeout, atMostOnce = false } = options;
  if (atMostOnce && retries > 0)
    throw invalidSchedule(
      'retries: a run with atMostOnce is never retried. Remove one of the two options',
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
  if (timeout !== undefined && parseDurationStrict(timeout, 'timeout') === 0)
    throw invalidSchedule(
      "timeout: 0 would abort every attempt immediately. Leave it out if you don't want a timeout",
    );
  return { missed, missedMax, overlap, historyMax };
}

function invalidSchedule(message: string): HoldfastError {
  return invalidArgument(`Invalid schedule option ${message}.`);
}
