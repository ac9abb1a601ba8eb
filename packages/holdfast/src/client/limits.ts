/**
 * Handles timeouts and cancellation for a client's calls. Each call gets one signal, which aborts
 * when the caller's signal aborts, `waitTimeout` runs out, or the client closes. The signal's
 * reason is the error to throw to the caller.
 */

import { type LinkedAbort, linkAbort, onAbort } from '../base/abort.ts';
import { refProcess, unrefProcess } from '../base/node/system.ts';
import { type Duration, parseDuration } from '../model/duration.ts';
import { abortError, HoldfastError } from '../model/errors.ts';
import { checkOptions, checkSignal, type OptionCheck, type OptionNames } from '../model/options.ts';
import type { SessionContext } from './session/context.ts';
import { TRY_TIMEOUT_MS } from './session/requests.ts';

/**
 * Timeout and cancellation options. They cover every step of the call, even while the backend is
 * unreachable.
 */
export interface WaitOptions {
  /**
   * How long to wait before giving up. By default, there's no timeout. If you pass 0, the call
   * doesn't wait for other holders, but still gives the backend up to 2 seconds to respond.
   */
  readonly waitTimeout?: Duration | undefined;
  /** Abort this signal to cancel the call. */
  readonly signal?: AbortSignal | undefined;
}

export interface ObserveOptions {
  /** Abort this signal to stop iterating without an error. */
  readonly signal?: AbortSignal | undefined;
}

export const WAIT_OPTIONS: OptionNames<WaitOptions> = { waitTimeout: true, signal: true };

type LimitContext = Pick<SessionContext, 'clock' | 'requests' | 'closed' | 'closing'>;

interface CallTerms {
  /** All options that the call accepts. */
  readonly names?: Readonly<Record<string, OptionCheck>>;
  /** An additional signal that cancels the call, for example when a lock is lost. */
  readonly until?: AbortSignal | undefined;
}

/** Runs one call with its timeout and signal, and keeps the process alive until it finishes. */
export async function withLimits<T>(
  context: LimitContext,
  options: WaitOptions,
  callback: (signal: AbortSignal) => Promise<T>,
  terms?: CallTerms,
): Promise<T> {
  const { signal, end } = beginCall(context, options, terms);
  try {
    signal.throwIfAborted();
    return await callback(signal);
  } catch (error) {
    await context.closing();
    throw error;
  } finally {
    end();
  }
}

/**
 * Validates a call's options and returns its signal. Keeps the process alive until you call `end`.
 */
export function beginCall(
  context: LimitContext,
  options: WaitOptions,
  { names = WAIT_OPTIONS, until }: CallTerms = {},
): { readonly signal: AbortSignal; readonly end: () => void } {
  checkOptions(options, names as OptionNames<WaitOptions>);
  // If there's no timeout or signal, reuse the client's signal. Creating a new one costs as much as
  // the rest of a short call.
  const isLimited = options.waitTimeout !== undefined || options.signal || until;
  const limit = isLimited ? startLimit(context, options, until) : undefined;
  refProcess();
  context.requests.activity?.begin();
  const end = (): void => {
    limit?.unlink();
    unrefProcess();
    context.requests.activity?.end();
  };
  return { signal: limit?.signal ?? context.closed, end };
}

function startLimit(
  { clock, requests, closed }: LimitContext,
  { waitTimeout, signal: given }: WaitOptions,
  until: AbortSignal | undefined,
): Omit<LinkedAbort, 'controller'> {
  checkSignal(given);
  const waitMs =
    waitTimeout === undefined
      ? undefined
      : parseDuration(waitTimeout, 'waitTimeout') || TRY_TIMEOUT_MS;
  const { controller, signal, unlink } = linkAbort(closed, until);
  const cleanups = [unlink];
  if (given) {
    const abort = (): void => controller.abort(abortError(given, 'rejected'));
    if (given.aborted) abort();
    else cleanups.push(onAbort(given, abort));
  }
  if (waitMs) {
    const timeOut = (): void => controller.abort(requests.timeoutError(waitMs));
    cleanups.push(clock.wakeAt(clock.now() + waitMs, timeOut));
  }
  return {
    signal,
    unlink() {
      for (const cleanUp of cleanups) cleanUp();
    },
  };
}

/** Whether the call was aborted by `waitTimeout` or by an `AbortSignal.timeout`. */
export function hasTimedOut({ reason }: AbortSignal): boolean {
  return HoldfastError.is(reason, 'unavailable', 'deadline-exceeded');
}

/** Whether the call may wait for other processes. */
export function mayWait({ waitTimeout }: WaitOptions): boolean {
  return waitTimeout === undefined || parseDuration(waitTimeout, 'waitTimeout') > 0;
}

/**
 * Yields a stream's items until the caller aborts or the client closes. Keeps the process alive
 * while waiting for the next item.
 */
export async function* whileOpen<T>(
  { closed }: LimitContext,
  options: ObserveOptions,
  stream: (signal: AbortSignal) => AsyncIterable<T>,
): AsyncGenerator<T, void, undefined> {
  checkOptions(options, { signal: true });
  checkSignal(options.signal);
  const { controller, signal, unlink } = linkAbort(closed, options.signal);
  const items = stream(signal)[Symbol.asyncIterator]();
  try {
    while (!signal.aborted) {
      refProcess();
      const step = await items.next().finally(unrefProcess);
      if (step.done) return;
      yield step.value;
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    unlink();
    controller.abort();
    await items.return?.();
  }
}
