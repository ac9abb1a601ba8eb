/** Rules for `faultyBackend`, and the verdicts that they return for a call. */
import type { Random } from '../base/random.ts';
import { type ErrorCode, HoldfastError, type Outcome } from '../model/errors.ts';
import type { BackendMethod, Message } from './backend-wrapper.ts';

/** @beta */
export interface CallNumbers {
  /** Counts all calls of the backend, from 1. */
  readonly number: number;
  /** Counts the calls of this method, from 1. */
  readonly nth: number;
}

/** The opening of a stream is a call, and so is each of its items. A lost item breaks the stream. @beta */
export type Call = Message & CallNumbers;

/** @beta */
export type Verdict =
  | { readonly kind: 'pass' }
  /** Delays the request. */
  | { readonly kind: 'delay'; readonly ms: number; readonly next: Verdict }
  /** Delays the answer. */
  | { readonly kind: 'delay-response'; readonly ms: number }
  /** The request never arrives. The caller sees an unknown outcome. */
  | { readonly kind: 'drop-request'; readonly noticedAfterMs: number }
  /** The request is executed, but its answer is lost. The caller sees an unknown outcome. */
  | { readonly kind: 'drop-response'; readonly noticedAfterMs: number }
  /** The request is executed twice. The caller gets one of the two answers. */
  | { readonly kind: 'duplicate'; readonly response: 'first' | 'second' }
  /** A copy of the request arrives later, even if the caller has given up. `next` decides about the original. */
  | { readonly kind: 'late-copy'; readonly ms: number; readonly next: Verdict }
  | { readonly kind: 'fail'; readonly error: HoldfastError };

/** Decides about a call. `undefined` means `pass`. @beta */
export type Rule<C = Call> = (call: C, random: Random) => Verdict | undefined;

export const pass: Verdict = { kind: 'pass' };

/** @beta */
export function delay(ms: number, next: Verdict = pass): Verdict {
  return { kind: 'delay', ms, next };
}

export function delayResponse(ms: number): Verdict {
  return { kind: 'delay-response', ms };
}

/** @beta */
export function dropRequest(noticedAfterMs = 0): Verdict {
  return { kind: 'drop-request', noticedAfterMs };
}

/** @beta */
export function dropResponse(noticedAfterMs = 0): Verdict {
  return { kind: 'drop-response', noticedAfterMs };
}

/**
 * Executes the request twice. By default the caller gets the second answer, as with a transport that resends a request
 * after a lost connection.
 */
export function duplicate(response: 'first' | 'second' = 'second'): Verdict {
  return { kind: 'duplicate', response };
}

/** The call is answered, and a copy of its request arrives after `ms`. */
export function repeatLate(ms: number): Verdict {
  return { kind: 'late-copy', ms, next: pass };
}

/** The call fails with an unknown outcome, and its request arrives after `ms`. */
export function arriveLate(ms: number): Verdict {
  return { kind: 'late-copy', ms, next: dropRequest() };
}

/** @beta */
export function failWith(code: ErrorCode, outcome: Outcome = 'rejected'): Verdict {
  return { kind: 'fail', error: new HoldfastError(code, `injected: ${code}`, { outcome }) };
}

/** A rule for all calls of one method, or for the nth only. @beta */
export function onMethod(method: BackendMethod, verdict: Verdict, nth?: number): Rule {
  return (call) =>
    call.method === method && (nth === undefined || call.nth === nth) ? verdict : undefined;
}

/**
 * A rule for the call with this number, counted over all methods. Useful to inject a fault at every
 * position.
 */
export function onCall(number: number, verdict: Verdict): Rule<CallNumbers> {
  return (call) => (call.number === number ? verdict : undefined);
}

/** A rule that affects calls at random. */
export function sometimes(probability: number, verdict: Verdict): Rule<CallNumbers> {
  return (_call, random) => (random.chance(probability) ? verdict : undefined);
}
