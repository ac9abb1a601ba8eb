/**
 * Rules for `faultyBackend`. A rule inspects a call and returns a verdict, which says what fault to
 * inject.
 */
import type { Random } from '../base/random.ts';
import { type ErrorCode, HoldfastError, type Outcome } from '../model/errors.ts';
import type { BackendMethod, Message } from './backend-wrapper.ts';

/** @beta */
export interface CallNumbers {
  /** This call's position among all calls to the backend, starting at 1. */
  readonly number: number;
  /** This call's position among calls to the same method, starting at 1. */
  readonly nth: number;
}

/**
 * A call to the backend. Opening a stream counts as a call, and so does each item it yields.
 * Dropping an item breaks the stream.
 * @beta
 */
export type BackendCall = Message & CallNumbers;

/** The fault to inject into a call. @beta */
export type Verdict =
  | { readonly kind: 'pass' }
  /** Delays the request. */
  | { readonly kind: 'delay'; readonly ms: number; readonly next: Verdict }
  /** Delays the response. */
  | { readonly kind: 'delay-response'; readonly ms: number }
  /** The request never arrives. The caller sees an unknown outcome. */
  | { readonly kind: 'drop-request'; readonly noticedAfterMs: number }
  /** The request is executed, but its response is lost. The caller sees an unknown outcome. */
  | { readonly kind: 'drop-response'; readonly noticedAfterMs: number }
  /** The request is executed twice, and the caller gets one of the two responses. */
  | { readonly kind: 'duplicate'; readonly response: 'first' | 'second' }
  /**
   * A duplicate request arrives later, even if the caller aborted. `next` applies to the original
   * request.
   */
  | { readonly kind: 'late-copy'; readonly ms: number; readonly next: Verdict }
  | { readonly kind: 'fail'; readonly error: HoldfastError };

/** Chooses the fault to inject into a call. Return `undefined` to leave the call alone. @beta */
export type Rule<C = BackendCall> = (call: C, random: Random) => Verdict | undefined;

export const pass: Verdict = { kind: 'pass' };

/** Delays the request by `ms` milliseconds, and then applies `next`. @beta */
export function delay(ms: number, next: Verdict = pass): Verdict {
  return { kind: 'delay', ms, next };
}

export function delayResponse(ms: number): Verdict {
  return { kind: 'delay-response', ms };
}

/** Drops the request. The call fails with an unknown outcome after `noticedAfterMs`. @beta */
export function dropRequest(noticedAfterMs = 0): Verdict {
  return { kind: 'drop-request', noticedAfterMs };
}

/**
 * Executes the request but drops its response. The call fails with an unknown outcome after
 * `noticedAfterMs`.
 * @beta
 */
export function dropResponse(noticedAfterMs = 0): Verdict {
  return { kind: 'drop-response', noticedAfterMs };
}

/**
 * Executes the request twice. By default, the caller gets the second response, as if the transport
 * had resent the request after reconnecting.
 */
export function duplicate(response: 'first' | 'second' = 'second'): Verdict {
  return { kind: 'duplicate', response };
}

/** The call completes normally, and a duplicate request arrives after `ms`. */
export function repeatLate(ms: number): Verdict {
  return { kind: 'late-copy', ms, next: pass };
}

/** The call fails with an unknown outcome, and its request arrives after `ms`. */
export function arriveLate(ms: number): Verdict {
  return { kind: 'late-copy', ms, next: dropRequest() };
}

/** Fails the call with the given error code, without executing it. @beta */
export function failWith(code: ErrorCode, outcome: Outcome = 'rejected'): Verdict {
  return { kind: 'fail', error: new HoldfastError(code, `injected: ${code}`, { outcome }) };
}

/**
 * Creates a rule that applies `verdict` to every call to `method`, or only to the `nth` call.
 * @beta
 */
export function onMethod(method: BackendMethod, verdict: Verdict, nth?: number): Rule {
  return (call) =>
    call.method === method && (nth === undefined || call.nth === nth) ? verdict : undefined;
}

/**
 * Creates a rule that applies `verdict` to one call, counting calls to all methods. Use it to
 * inject a fault at every position in turn.
 */
export function onCall(number: number, verdict: Verdict): Rule<CallNumbers> {
  return (call) => (call.number === number ? verdict : undefined);
}

/** A rule that affects calls at random. */
export function sometimes(probability: number, verdict: Verdict): Rule<CallNumbers> {
  return (_call, random) => (random.chance(probability) ? verdict : undefined);
}
