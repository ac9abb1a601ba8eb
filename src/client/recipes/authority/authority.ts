/** The dependencies that all recipes share, and how they read and retry requests. */
import { backOff } from '../../../base/backoff.ts';
import { text } from '../../../base/bytes.ts';
import type { Clock } from '../../../base/clock.ts';
import type { Random } from '../../../base/random.ts';
import type { Kv } from '../../../kv/contract.ts';
import { ConcurrencyLimit } from '../../../model/concurrency-limit.ts';
import { HoldfastError } from '../../../model/errors.ts';
import type { RangeRequest, RangeResult } from '../../../kv/model/transaction.ts';
import { type Interruption, withTimeout } from '../../limits.ts';

export interface Authority {
  readonly engine: Kv;
  readonly clock: Clock;
  readonly random: Random;
  /** The prefix of every key. */
  readonly namespace: string;
}

/** Identifies the holder of a claim to people. Stored in the value of the claim. */
export interface Identity {
  readonly holder: string;
  readonly host: string;
  readonly pid: number;
}

/**
 * Whether a request may succeed when it is sent again. Recipes may repeat all their requests, because each
 * request detects from its own key whether it was applied before.
 */
export function isTransient(error: unknown): boolean {
  return (
    HoldfastError.is(error, 'unavailable') ||
    HoldfastError.is(error, 'deadline-exceeded') ||
    HoldfastError.is(error, 'resource-exhausted') ||
    (HoldfastError.is(error, 'cancelled') && error.outcome === 'unknown')
  );
}

/** Whether a watch that ended with this error can continue, possibly after reading the range again. */
export function canResumeWatch(error: unknown): boolean {
  return (
    isTransient(error) ||
    HoldfastError.is(error, 'cancelled') ||
    HoldfastError.is(error, 'compacted') ||
    HoldfastError.is(error, 'future-revision') ||
    // The authority refuses its history until an operator raises the era.
    HoldfastError.is(error, 'era-regressed') ||
    HoldfastError.is(error, 'watch-overrun')
  );
}

/** A request without an answer is sent again after this time. */
export const ANSWER_MS_MAX = 5_000;

/**
 * Limits the requests that `retryUntilAnswered` has in flight. Further requests would time out in a queue, and their
 * retries would keep that queue full.
 */
const RETRIED_MAX = 512;
const LIMITS = new WeakMap<object, ConcurrencyLimit>();

/**
 * Sends a request again until it is answered. Only for reads, and for writes that detect whether they were
 * applied before.
 */
export async function retryUntilAnswered<T extends object>(
  authority: Pick<Authority, 'clock' | 'random'>,
  send: () => Promise<T>,
  interruption: Interruption,
  limit: ConcurrencyLimit = sharedLimitOf(authority),
): Promise<T> {
  const { clock, random } = authority;
  for (let attempt = 0; ; attempt++) {
    interruption.throwIfInterrupted();
    const place = limit.enter(interruption.onInterrupt);
    if (place) await place;
    try {
      const answer = await interruption.race(withTimeout(clock, send(), ANSWER_MS_MAX));
      if (answer) return answer;
      interruption.lastError = noAnswerError();
    } catch (error) {
      if (interruption.interrupted || !isTransient(error)) throw error;
      interruption.lastError = error;
    } finally {
      limit.leave();
    }
    await interruption.race(backOff({ clock, random }, attempt));
  }
}

function sharedLimitOf(authority: object): ConcurrencyLimit {
  const limit = LIMITS.get(authority) ?? new ConcurrencyLimit(RETRIED_MAX);
  LIMITS.set(authority, limit);
  return limit;
}

/** Reads a range together with the current era, for tokens. `Kv.range` may report an earlier era. */
export async function readWithEra(
  { engine }: Pick<Authority, 'engine'>,
  range: RangeRequest,
): Promise<RangeResult> {
  const { header, results } = await engine.txn({ success: [{ type: 'range', ...range }] });
  const [found] = results;
  if (found?.type !== 'range') throw new Error('expected the result of a range');
  return { ...found, header };
}

export function noAnswerError(): HoldfastError {
  return new HoldfastError('unavailable', 'no answer in time', { outcome: 'unknown' });
}

/** Parses a stored JSON object. Returns `undefined` for anything else, such as a value of an etcd client. */
export function parseRecord(value: Uint8Array): Readonly<Record<string, unknown>> | undefined {
  if (value.length === 0 || value[0] !== 0x7b) return undefined;
  try {
    const parsed: unknown = JSON.parse(text(value));
    return typeof parsed === 'object' && parsed !== null
      ? (parsed as Record<string, unknown>)
      : undefined;
  } catch {
    return undefined;
  }
}
