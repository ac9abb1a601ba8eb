/**
 * The cancellation of one call: by the signal of the caller, its time limit, the loss of the session, or the
 * end of the client. One interruption covers all steps of a call, also while a session is being opened.
 *
 * Unlike an `AbortSignal`, `race` leaves no listener behind when the work settles first.
 */
import { onAbort } from '../base/abort.ts';
import type { Clock } from '../base/clock.ts';
import { type Duration, parseDuration } from '../model/duration.ts';
import { abortError, HoldfastError, invalidArgument } from '../model/errors.ts';
import type { OptionNames } from '../model/options.ts';

/** Limits of one call. They apply to every step of it, also while the authority cannot be reached. */
export interface WaitOptions {
  /**
   * The time limit. Default: none. With 0 the call does not wait for other holders, only for the response of
   * the authority, for at most 2 s.
   */
  readonly wait?: Duration | undefined;
  readonly signal?: AbortSignal | undefined;
}

export const WAIT_OPTIONS: OptionNames<WaitOptions> = { wait: true, signal: true };

/** Errors: `invalid-argument`. */
export function checkSignal(signal: AbortSignal | undefined): void {
  if (!signal || typeof signal.addEventListener === 'function') return;
  throw invalidArgument('signal: expected an AbortSignal');
}

/** The time that the authority has to answer a call that does not wait for other holders. */
export const TRY_TIMEOUT_MS = 2_000;

/** After an interruption, a call waits at most this long in total for confirmations from the authority. */
export const CONFIRMATION_MS = 75;

/** The state of one call. The interruptions of its parts share it. */
interface CallState {
  lastError: unknown;
  timedOut: boolean;
  waitingSession: { readonly reachable: boolean } | undefined;
  /** Set for calls that may not wait for other holders. Ends the call like a timeout. */
  endInsteadOfWaiting: (() => void) | undefined;
  confirmUntilMs: number | undefined;
  hasUnknownWrite: boolean;
}

export class Interruption {
  readonly #state: CallState;
  #error: unknown;
  #interrupted = false;
  readonly #listeners = new Set<(error: unknown) => void>();
  readonly #cleanups: (() => void)[] = [];

  /** If `call` is interrupted, this instance is interrupted too. */
  constructor(call?: Interruption) {
    this.#state = call ? call.#state : newCallState();
    if (call) this.interruptOn(call.onInterrupt);
  }

  /** The last error of a request. It becomes the cause if the call times out. */
  set lastError(error: unknown) {
    this.#state.lastError = error;
  }

  /** `wait` or an `AbortSignal.timeout` has ended the call. */
  get timedOut(): boolean {
    return this.#state.timedOut;
  }

  /** A write of the call may still be applied. */
  get hasUnknownWrite(): boolean {
    return this.#state.hasUnknownWrite;
  }

  set hasUnknownWrite(value: boolean) {
    this.#state.hasUnknownWrite = value;
  }

  /** The call now waits for other holders. The session knows whether the authority is reachable. */
  startWaiting(session: { readonly reachable: boolean }): void {
    this.#state.waitingSession = session;
    this.#state.endInsteadOfWaiting?.();
  }

  /** The call timed out while it waited for other holders, and not for the authority. */
  get timedOutWaiting(): boolean {
    return this.timedOut && this.#state.waitingSession?.reachable === true;
  }

  get interrupted(): boolean {
    return this.#interrupted;
  }

  /** The reason of the interruption, if there was one. */
  get error(): unknown {
    return this.#error;
  }

  /**
   * Applies the limits of a call. After a timeout, the error is `unavailable` with the last error as cause.
   * Invalid limits throw before anything is registered.
   */
  limit(clock: Clock, { wait, signal }: WaitOptions): this {
    checkSignal(signal);
    const waitMs = wait === undefined ? undefined : parseDuration(wait, 'wait');
    if (signal?.aborted) this.interrupt(abortError(signal, 'rejected'));
    else if (signal) {
      const abort = (): void => {
        const error = abortError(signal, 'rejected');
        this.#state.timedOut ||= !this.#interrupted && error.code === 'deadline-exceeded';
        this.interrupt(error);
      };
      this.#cleanups.push(onAbort(signal, abort));
    }
    if (waitMs === undefined) return this;
    const end = (): void => {
      this.#state.timedOut = !this.#interrupted;
      this.interrupt(unreachableError(waitMs, this.#state.lastError));
    };
    if (waitMs === 0) this.#state.endInsteadOfWaiting = end;
    this.#cleanups.push(clock.wakeAt(clock.now() + (waitMs || TRY_TIMEOUT_MS), end));
    return this;
  }

  /** Interrupts when `subscribe` calls its callback. `subscribe` returns a function that unsubscribes. */
  interruptOn(subscribe: (fail: (error: unknown) => void) => () => void): this {
    this.#cleanups.push(subscribe((error) => this.interrupt(error)));
    return this;
  }

  /** Calls `fail` on interruption. Returns a function that unsubscribes. */
  readonly onInterrupt = (fail: (error: unknown) => void): (() => void) => {
    if (this.#interrupted) fail(this.#error);
    else this.#listeners.add(fail);
    return () => this.#listeners.delete(fail);
  };

  /** A signal that aborts on interruption, so that the calls within this one share its limits. */
  toSignal(): AbortSignal {
    const controller = new AbortController();
    this.onInterrupt((error) => controller.abort(error));
    return controller.signal;
  }

  interrupt(error: unknown): void {
    if (this.#interrupted) return;
    this.#interrupted = true;
    this.#error = error;
    for (const reject of this.#listeners) reject(error);
    this.#listeners.clear();
  }

  throwIfInterrupted(): void {
    if (this.#interrupted) throw this.#error;
  }

  /** Settles like `work`, or rejects on interruption. */
  race<T>(work: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.#interrupted) {
        work.catch(() => {});
        reject(this.#error);
        return;
      }
      this.#listeners.add(reject);
      work.then(
        (value) => {
          this.#listeners.delete(reject);
          resolve(value);
        },
        (error: unknown) => {
          this.#listeners.delete(reject);
          reject(error);
        },
      );
    });
  }

  /**
   * Settles like `work`, or resolves to `undefined` after `CONFIRMATION_MS`, counted over all confirmations
   * of the call. The work continues.
   */
  waitForConfirmation<T>(clock: Clock, work: Promise<T>): Promise<T | undefined> {
    this.#state.confirmUntilMs ??= clock.now() + CONFIRMATION_MS;
    return withTimeout(clock, work, this.#state.confirmUntilMs - clock.now());
  }

  dispose(): void {
    for (const step of this.#cleanups.splice(0)) step();
    this.#listeners.clear();
  }
}

function newCallState(): CallState {
  return {
    lastError: undefined,
    timedOut: false,
    waitingSession: undefined,
    endInsteadOfWaiting: undefined,
    confirmUntilMs: undefined,
    hasUnknownWrite: false,
  };
}

function unreachableError(waitMs: number, cause: unknown): HoldfastError {
  const why = cause instanceof Error ? `: ${cause.message}` : '';
  return new HoldfastError(
    'unavailable',
    `no answer from the authority in ${waitMs || TRY_TIMEOUT_MS} ms${why}`,
    {
      outcome: 'unknown',
      cause,
    },
  );
}

/** Settles like `work`, or resolves to `undefined` after `ms`. The work continues. */
export function withTimeout<T>(clock: Clock, work: Promise<T>, ms: number): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const cancel = clock.wakeAt(clock.now() + ms, () => resolve(undefined));
    work.then(
      (value) => {
        cancel();
        resolve(value);
      },
      (error: unknown) => {
        cancel();
        reject(error);
      },
    );
  });
}
