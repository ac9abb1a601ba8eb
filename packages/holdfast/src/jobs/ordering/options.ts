/** Validates `delay`, `runAt`, `orderingKey`, and `uniqueKey`, and turns them into columns. */
import { isDate } from 'node:util/types';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkText } from '../../model/names.ts';
import type { OptionNames } from '../../model/options.ts';
import type { EnqueueOptions } from '../calls.ts';
import type { JobChange } from '../job-rows.ts';
import { toKey } from '../store/schema.ts';
import type { Tables } from '../store/tables.ts';

export const ENQUEUE_OPTIONS: OptionNames<EnqueueOptions> = {
  id: 'string',
  delay: true,
  runAt: true,
  orderingKey: 'string',
  uniqueKey: 'string',
};

export const KEY_LENGTH_MAX = 512;
const DELAY_YEARS_MAX = 100;
const DELAY_MS_MAX = DELAY_YEARS_MAX * 365.25 * 86_400_000;
/** A new job's `check_at` is backdated by this much, so that it's already due for a worker whose clock estimate is behind. */
const BACKDATE_MS = 1_000;

/** Orders the jobs that got the same ticket. It's shared by all guards, since they may use the same database. */
let nextPosition = 0;

/**
 * Returns the columns that differ from a plain job. `enqueue.ts` adds the ticket and the exact due
 * time. Throws `invalid-argument` if an option is invalid.
 */
export function parseEnqueueOptions(
  tables: Tables,
  name: string,
  options: EnqueueOptions,
): JobChange & { readonly delayMs?: number } {
  const { orderingKey, uniqueKey } = options;
  const delayed = parseDueTime(tables, options);
  const unique = uniqueKey !== undefined && {
    unique_key: uniqueKey,
    unique_hash: hashUniqueKey(tables, name, uniqueKey),
  };
  if (orderingKey === undefined) return { ...unique, ...delayed };
  return {
    ...unique,
    ordering_key: orderingKey,
    ordering_hash: hashOrderingKey(tables, name, orderingKey),
    position: nextPosition++,
    ...(delayed ?? { state: 'queued', check_at: tables.now() - BACKDATE_MS }),
  };
}

/** Throws `invalid-argument` if the key is empty, too long, or not a valid string. */
export function hashOrderingKey(tables: Tables, name: string, orderingKey: string): string {
  checkKey(orderingKey, 'orderingKey');
  return toKey('ordering key', tables.namespace, tables.checkJobName(name), orderingKey);
}

/** Throws `invalid-argument` if the key is empty, too long, or not a valid string. */
export function hashUniqueKey(tables: Tables, name: string, uniqueKey: string): string {
  checkKey(uniqueKey, 'uniqueKey');
  return toKey('unique key', tables.namespace, tables.checkJobName(name), uniqueKey);
}

function checkKey(key: string, option: string): void {
  const { length } = checkText(key, option);
  if (length > 0 && length <= KEY_LENGTH_MAX) return;
  const advice = length === 0 ? "Leave it out if the job doesn't need one" : 'Use an ID or a hash';
  throw invalidArgument(
    `${option}: expected 1 to ${KEY_LENGTH_MAX} characters, got ${length}. ${advice}.`,
  );
}

/**
 * Throws `invalid-argument` if the delay is invalid or out of range. `what` is the option name to
 * use in the message.
 */
export function parseDelay(delay: Duration, what: string): number {
  if (typeof delay === 'number' && delay < 0)
    throw invalidArgument(
      `${what}: can't be negative, got ${delay}. If you're computing it from a deadline, use Math.max(0, …).`,
    );
  const delayMs = Math.ceil(parseDuration(delay, what));
  if (delayMs <= DELAY_MS_MAX) return delayMs;
  throw invalidArgument(`${what}: expected at most ${DELAY_YEARS_MAX} years, got ${delay}.`);
}

function parseDueTime(
  tables: Tables,
  { delay, runAt }: EnqueueOptions,
): (JobChange & { readonly delayMs?: number }) | undefined {
  if (delay !== undefined && runAt !== undefined)
    throw invalidArgument('Pass either delay or runAt, but not both.');
  if (runAt !== undefined) return { state: 'delayed', due_at: parseRunAt(tables, runAt) };
  const delayMs = delay === undefined ? 0 : parseDelay(delay, 'delay');
  if (delayMs === 0) return undefined;
  return { state: 'delayed', due_at: tables.calendarNow() + delayMs, delayMs };
}

function parseRunAt(tables: Tables, runAt: Date): number {
  if (!isDate(runAt) || Number.isNaN(runAt.getTime()))
    throw invalidArgument(
      `runAt: expected a valid Date, got ${String(runAt)}. For a duration such as "24h", use delay.`,
    );
  if (runAt.getTime() > tables.calendarNow() + DELAY_MS_MAX)
    throw invalidArgument(`runAt: expected a time within ${DELAY_YEARS_MAX} years, got ${runAt}.`);
  // Not every database can store a time before 1970.
  return Math.max(runAt.getTime(), 0);
}
