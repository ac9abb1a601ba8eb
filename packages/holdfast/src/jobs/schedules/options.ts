/** The options of `holdfast.schedule`, and of a job with `cron`. */
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { type HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import { OPEN_MAX, type Rules } from './rules.ts';

export interface DatabaseScheduleOptions {
  /** The time zone of the expression, such as `Europe/Berlin`. Default `UTC`. */
  readonly timeZone?: string | undefined;
  /**
   * What happens to runs that were due while no process could run them: `skip` them, run the newest one `once`
   * (default), or run `all`, at most `missedMax` of them.
   */
  readonly missed?: 'skip' | 'once' | 'all' | undefined;
  /** Default 100, which is also the maximum. */
  readonly missedMax?: number | undefined;
  /**
   * What happens to a run that becomes due while the previous one runs: `skip` it (default), run `one-more` after
   * it, `cancel` the previous one, or `allow` both to run.
   */
  readonly overlap?: 'skip' | 'one-more' | 'cancel' | 'allow' | undefined;
  /** How many times to retry a run whose callback throws. Default 0. */
  readonly retries?: number | undefined;
  /** Never starts a run twice. An error, a crash, or a shutdown fails it instead. */
  readonly atMostOnce?: boolean | undefined;
  /** The delay before the first retry, which doubles each time. Default 10 s. */
  readonly backoff?: Duration | undefined;
  /** The signal of an attempt aborts after this time. Default: none. */
  readonly timeout?: Duration | undefined;
  /** The history keeps this many reports, those of the newest runs. Default 100, at most 1,000. */
  readonly historyMax?: number | undefined;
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
};
const MISSED: readonly string[] = ['skip', 'once', 'all'] satisfies Rules['missed'][];
const OVERLAP: readonly string[] = [
  'skip',
  'one-more',
  'cancel',
  'allow',
] satisfies Rules['overlap'][];

/** The upper limit of `historyMax`, because each run reads the whole history. */
const HISTORY_MAX = 1_000;

/** Errors: `invalid-argument`. */
export function parseRules(options: DatabaseScheduleOptions): Rules {
  checkOptions(options, OPTIONS);
  const { missed = 'once', overlap = 'skip', missedMax = 100, historyMax = 100 } = options;
  const { retries = 0, timeout, atMostOnce = false } = options;
  if (atMostOnce && retries > 0)
    throw invalidSchedule(
      'retries: a run with atMostOnce is never repeated, so leave out one of the two',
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
      '`timeout` of 0 would end each attempt at once: leave it out for no limit',
    );
  return { missed, missedMax, overlap, historyMax };
}

function invalidSchedule(message: string): HoldfastError {
  return invalidArgument(`schedule: ${message}`);
}
