/** The context that the recipes of one client share, and the wrappers for limits, retries and sessions. */

import { linkAbort } from '../base/abort.ts';
import { backOff } from '../base/backoff.ts';
import type { Clock } from '../base/clock.ts';
import type { Duration } from '../model/duration.ts';
import { HoldfastError, withOutcome } from '../model/errors.ts';
import { checkOptions, type OptionCheck, type OptionNames } from '../model/options.ts';
import type { KeyRange } from '../kv/model/range.ts';
import {
  type Authority,
  type Identity,
  isTransient,
  retryUntilAnswered,
} from './recipes/authority/authority.ts';
import type { Grant } from './grant.ts';
import type { Instrumentation, RecipeEvent } from './instrumentation.ts';
import type { Session } from './session/session.ts';
import type { Drain } from './drain.ts';
import { follow, type RangeUpdate } from './follow.ts';
import { checkSignal, Interruption, WAIT_OPTIONS, type WaitOptions } from './limits.ts';
import { LONG_WAIT_MS, type Log } from './log.ts';

export interface ClientContext {
  readonly authority: Authority;
  readonly identity: Identity;
  readonly log: Log;
  readonly drain: Drain;
  /** Absent if the client has neither an observer nor a tracer. */
  readonly instrumentation: Instrumentation | undefined;
  /** Returns the shared session with this TTL, synchronously if it is open. Rejects if it cannot be opened soon. */
  readonly session: (ttl?: Duration) => Session | Promise<Session>;
  /**
   * Registers an open call, which keeps the process running. Calls `fail` when the client closes. Returns a
   * function that ends the registration.
   */
  readonly beginCall: (fail: (error: unknown) => void) => () => void;
  /**
   * Undefined until the client closes. Failing calls wait for this promise before they throw. It settles only after the
   * code that follows `await close()` has run. Otherwise an uncaught error could end the program before that code.
   */
  readonly closing: () => Promise<void> | undefined;
}

/**
 * Runs `acquire`, and reports it to the observer and the tracer of the client, if any. If the client closes meanwhile, the
 * error names the lock.
 */
export function instrumented<G extends Grant | undefined>(
  { instrumentation }: ClientContext,
  event: RecipeEvent,
  acquire: () => Promise<G>,
): Promise<G> {
  const acquiring = instrumentation ? instrumentation.acquire(event, acquire) : acquire();
  return acquiring.catch((error) => {
    if (!HoldfastError.is(error, 'closed')) throw error;
    const { message, outcome, cause } = error;
    throw new HoldfastError('closed', `"${event.name}": ${message}`, { outcome, cause });
  });
}

/**
 * Runs one call, which ends with its time limit, with its signal, or when the client closes. `names` lists all options
 * that the call accepts.
 */
export async function withWaitOptions<T>(
  { authority, beginCall, closing }: ClientContext,
  options: WaitOptions,
  work: (interruption: Interruption) => Promise<T>,
  names: Readonly<Record<string, OptionCheck>> = WAIT_OPTIONS,
): Promise<T> {
  checkOptions(options, names as OptionNames<WaitOptions>);
  const interruption = new Interruption();
  try {
    interruption.interruptOn(beginCall).limit(authority.clock, options);
    return await work(interruption);
  } catch (error) {
    if (closing()) await closing();
    throw error;
  } finally {
    interruption.dispose();
  }
}

/** Options for methods that yield a stream of events. */
export interface FollowOptions {
  /** Ends the iteration without an error. */
  readonly signal?: AbortSignal | undefined;
}

/** Errors: `invalid-argument`. */
export function checkFollowOptions(options: FollowOptions): void {
  checkOptions(options, { signal: true });
  checkSignal(options.signal);
}

/**
 * Follows a range until `signal` aborts or the client closes. The process keeps running while the reader waits for
 * the next update.
 */
export async function* followWhileOpen(
  { authority, beginCall }: ClientContext,
  range: KeyRange,
  options: FollowOptions,
): AsyncGenerator<RangeUpdate, void, undefined> {
  checkFollowOptions(options);
  const { signal } = options;
  const stop = linkAbort(signal);
  const updates = follow(authority, range, stop.signal);
  try {
    for (;;) {
      const end = beginCall(() => stop.controller.abort());
      const step = await updates.next().finally(end);
      if (step.done) return;
      yield step.value;
    }
  } finally {
    stop.unlink();
    stop.controller.abort();
    void updates.return().catch(() => {});
  }
}

/** Sends a read again until it is answered. */
export function readWithRetry<T extends object>(
  context: ClientContext,
  send: () => Promise<T>,
  options: WaitOptions = {},
): Promise<T> {
  return withWaitOptions(context, options, (interruption) =>
    retryUntilAnswered(context.authority, send, interruption),
  );
}

export interface SessionRetry {
  readonly ttl?: Duration | undefined;
  /** Called when the session was lost before the work ended, and the work is about to start again. */
  readonly onLost?: ((error: HoldfastError) => void) | undefined;
  /** Whether the work may start again after it has failed with this error. Default: yes. */
  readonly mayRetry?: (error: HoldfastError) => boolean;
  /**
   * Lets the work run while the process is unhealthy. By default the work waits, so that the process does not take back
   * a grant that it has just lost.
   */
  readonly runsWhileUnhealthy?: boolean;
}

/**
 * Runs `work` on the shared session. If the session is lost or the authority is unavailable, starts again.
 * Only for work that may start again, such as waiting in a line.
 */
export async function withSession<T>(
  { authority, session: getSession, log }: ClientContext,
  { ttl, onLost, mayRetry, runsWhileUnhealthy }: SessionRetry,
  interruption: Interruption | undefined,
  work: (session: Session) => Promise<T>,
): Promise<T> {
  /** An attempt has failed with an unknown outcome. A key that it wrote may remain until the lease ends. */
  let isInDoubt = false;
  let logRetry: ReturnType<typeof retryLogger> | undefined;
  for (let attempt = 0; ; attempt++) {
    let session: Session | undefined;
    try {
      interruption?.throwIfInterrupted();
      if (attempt > 1) {
        const pause = backOff(authority, attempt - 1);
        await (interruption ? interruption.race(pause) : pause);
      }
      const found = getSession(ttl);
      session = found instanceof Promise ? await (interruption?.race(found) ?? found) : found;
      session.activeCalls++;
      if (session.isUnhealthy && !runsWhileUnhealthy) {
        throw new HoldfastError('unavailable', 'the health check of this process fails');
      }
      return await work(session);
    } catch (error) {
      // The caller may end the process with this error, so the locks of the session must be free by then.
      if (session?.lossReason === 'closed') await session.close();
      const lost = HoldfastError.is(error, 'session-lost');
      // Take the outcome from the error if the work failed or its session was lost. Work that was only interrupted
      // reports its own outcome.
      const hasFailed = lost || !interruption?.interrupted;
      const workError = session && hasFailed && isRetryable(error) ? error : undefined;
      isInDoubt ||= workError?.outcome === 'unknown';
      if (interruption && isInDoubt) interruption.hasUnknownWrite = true;
      const isOver = interruption?.interrupted || !isRetryable(error);
      if (isOver || (workError && mayRetry?.(workError) === false)) {
        // If the call was interrupted and its session was lost, report the interruption: the loss may be much older.
        const reason = lost && interruption?.interrupted ? interruption.error : error;
        throw isInDoubt ? withOutcome(reason, 'unknown') : reason;
      }
      if (interruption) interruption.lastError = error;
      logRetry ??= retryLogger(authority.clock, log, 'trying again on a new session');
      logRetry(error, lost);
      if (lost) onLost?.(error);
    } finally {
      if (session) session.activeCalls--;
    }
  }
}

/** Whether a later attempt may succeed. `era-regressed` counts, because an operator can fix it by raising the era. */
function isRetryable(error: unknown): error is HoldfastError {
  return (
    isTransient(error) ||
    HoldfastError.is(error, 'session-lost') ||
    HoldfastError.is(error, 'era-regressed')
  );
}

/**
 * Logs the first failure of a call, each loss of its session, and one more failure after `LONG_WAIT_MS`. The level of
 * `era-regressed` is `error`, because only an operator can fix it.
 */
export function retryLogger(
  clock: Clock,
  log: Log,
  what: string,
): (error: unknown, isLost?: boolean) => void {
  const sinceMs = clock.now();
  let nextMs = 0;
  let sawEraRegressed = false;
  return (error, isLost) => {
    const waitedMs = Math.round(clock.now() - sinceMs);
    const isEraRegressed = HoldfastError.is(error, 'era-regressed');
    const isNews = isLost || (isEraRegressed && !sawEraRegressed);
    sawEraRegressed ||= isEraRegressed;
    if (waitedMs < nextMs && !isNews) return;
    nextMs = waitedMs < LONG_WAIT_MS ? LONG_WAIT_MS : Number.POSITIVE_INFINITY;
    log(isEraRegressed ? 'error' : 'warn', `${what}: ${error}`, { error, waitedMs });
  };
}
