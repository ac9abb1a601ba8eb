/** Runs the work of a schedule for one tick, and limits its time. */
import { onAbort } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Grant } from '../grant.ts';
import type { ScheduleWork, Tick } from './tick.ts';

/**
 * After its signal aborts, the work has this long to end. Then its attempt is over, and guards refuse what it still does.
 */
export const STOP_MS = 10_000;
/** The maximum length of a stored result or error. */
const RESULT_LENGTH_MAX = 1_000;

interface WorkLimits {
  readonly clock: Clock;
  /** Aborts the signal of the tick. */
  readonly stop: AbortController;
  readonly timeLimitMs: number | undefined;
}

/** Returns the result as JSON. Settles when the work ends, or `STOP_MS` after its signal aborts. */
export async function runWork(
  work: ScheduleWork,
  tick: Tick,
  { clock, stop, timeLimitMs }: WorkLimits,
): Promise<string | undefined> {
  const { id, signal } = tick;
  const limit = (): void =>
    stop.abort(new HoldfastError('deadline-exceeded', `${id} took longer than ${timeLimitMs} ms`));
  const cancels: (() => void)[] = [];
  if (timeLimitMs !== undefined) cancels.push(clock.wakeAt(clock.now() + timeLimitMs, limit, true));
  const abandoned = deferred<never>();
  const abandon = (): void => abandoned.reject(signal.reason);
  const onStop = (): void => {
    cancels.push(clock.wakeAt(clock.now() + STOP_MS, abandon, true));
  };
  cancels.push(onAbort(signal, onStop));
  try {
    const value = await Promise.race([work(tick), abandoned.promise]);
    // The work may have ended early because of its signal.
    stop.signal.throwIfAborted();
    return asText(value);
  } finally {
    for (const cancel of cancels) cancel();
  }
}

/** The work may throw any value, even one that cannot be converted to a string. */
export function describeError(error: unknown): string {
  try {
    // The message of `fetch` says only that it has failed.
    const cause = error instanceof Error && !HoldfastError.is(error) ? error.cause : undefined;
    const isPlain = String(error) === '[object Object]';
    const text = (isPlain ? asText(error) : undefined) ?? String(error);
    return `${text}${cause instanceof Error ? ` (${cause})` : ''}`.slice(0, RESULT_LENGTH_MAX);
  } catch {
    return asText(error) ?? 'an error without text';
  }
}

/** A `bigint`, such as the value of a counter, becomes decimal text. */
function resultAsJson(value: unknown): string | undefined {
  return JSON.stringify(value, (_, part) => (typeof part === 'bigint' ? String(part) : part));
}

function asText(value: unknown): string | undefined {
  try {
    const json = resultAsJson(value);
    if (json === undefined || json.length <= RESULT_LENGTH_MAX) return json;
    // Escapes can double the length.
    return JSON.stringify(`${json.slice(0, RESULT_LENGTH_MAX / 2 - 2)}…`);
  } catch {
    return undefined;
  }
}

/** The work may release its grant, to leave its tick to another process. */
export function wasReleased(grant: Grant): boolean {
  try {
    grant.ensureHeld();
    return false;
  } catch (error) {
    return HoldfastError.is(error) && error.details.reason === 'released';
  }
}
