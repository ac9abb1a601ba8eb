/**
 * Cancels the calls of a client. Each call gets one signal, which aborts with the caller's signal, at the end of
 * `waitTimeout`, or when the client closes. The reason of that signal is the error for the caller.
 */

import { type LinkedAbort, linkAbort, onAbort } from '../base/abort.ts';
import { refProcess, unrefProcess } from '../base/node/system.ts';
import { type Duration, parseDuration } from '../model/duration.ts';
import { abortError, HoldfastError } from '../model/errors.ts';
import { checkOptions, checkSignal, type OptionCheck, type OptionNames } from '../model/options.ts';
import type { SessionContext } from './session/context.ts';
import { TRY_TIMEOUT_MS } from './session/requests.ts';

/** Limits of one call. They apply to every step of it, also while the backend cannot be reached. */
export interface WaitOptions {
  /**
   * The time limit. Default: none. With 0 the call does not wait for other holders, only for the answer of
   * the backend, for at most 2 s.
   */
  readonly waitTimeout?: Duration | undefined;
  /** Cancels the call when it aborts. */
  readonly signal?: AbortSignal | undefined;
}

export interface ObserveOptions {
  /** Ends the iteration without an error. */
  readonly signal?: AbortSignal | undefined;
}

export const WAIT_OPTIONS: OptionNames<WaitOptions> = { waitTimeout: true, signal: true };

type LimitContext = Pick<SessionContext, 'clock' | 'requests' | 'closed' | 'closing'>;

interface CallTerms {
  /** All options that the call accepts. */
  readonly names?: Readonly<Record<string, OptionCheck>>;
  /** A further signal that ends the call, for example when a grant is lost. */
  readonly until?: AbortSignal | undefined;
}

/** Runs one call, and keeps the process running meanwhile. */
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

/** Checks the options of a call, and returns its signal. The process keeps running until the caller calls `end`. */
export function beginCall(
  context: LimitContext,
  options: WaitOptions,
  { names = WAIT_OPTIONS, until }: CallTerms = {},
): { readonly signal: AbortSignal; readonly end: () => void } {
  checkOptions(options, names as OptionNames<WaitOptions>);
  // A call without limits uses the client's signal, because a new signal costs as much as the rest of a short call.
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

/** Whether `waitTimeout` or an `AbortSignal.timeout` has ended the call. */
export function hasTimedOut({ reason }: AbortSignal): boolean {
  return HoldfastError.is(reason, 'unavailable', 'deadline-exceeded');
}

/** Whether the call may wait for other processes. */
export function mayWait({ waitTimeout }: WaitOptions): boolean {
  return waitTimeout === undefined || parseDuration(waitTimeout, 'waitTimeout') > 0;
}

/** Yields a stream until the caller aborts or the client closes. The process keeps running while the reader waits. */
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
