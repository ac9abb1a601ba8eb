/** Rules for `FaultyKv`, and the verdicts that they return for a call. */
import type { Random } from '../../../src/base/random.ts';
import type { LeaseGrantRequest } from '../../../src/kv/model/lease.ts';
import type {
  LeaseId,
  RangeRequest,
  Revision,
  TxnRequest,
} from '../../../src/kv/model/transaction.ts';
import type { WatchRequest } from '../../../src/kv/model/watch/watch.ts';
import type { ErrorCode, Outcome } from '../../../src/model/errors.ts';
import { HoldfastError } from '../../../src/model/errors.ts';

/** The methods of an engine, and what each is called with. */
export interface Requests {
  readonly range: RangeRequest;
  readonly txn: TxnRequest;
  readonly watch: WatchRequest;
  readonly grantLease: LeaseGrantRequest;
  readonly keepAlive: LeaseId;
  readonly revokeLease: LeaseId;
  readonly leaseInfo: LeaseId;
  readonly compact: Revision;
  readonly raiseEra: number;
  readonly status: undefined;
}

export type KvMethod = keyof Requests;

export type Call = {
  readonly [M in KvMethod]: {
    readonly method: M;
    readonly request: Requests[M];
    /** Counts all calls of the engine, from 1. */
    readonly number: number;
    /** Counts the calls of this method, from 1. */
    readonly nth: number;
  };
}[KvMethod];

export type Verdict =
  | { readonly kind: 'pass' }
  /** Delays the request, or each batch of a watch. */
  | { readonly kind: 'delay'; readonly ms: number; readonly next: Verdict }
  /** Delays the answer. */
  | { readonly kind: 'delay-answer'; readonly ms: number }
  /** The request never arrives. The caller sees an unknown outcome. */
  | { readonly kind: 'drop-request'; readonly noticedAfterMs: number }
  /** The request is executed, but its answer is lost. The caller sees an unknown outcome. */
  | { readonly kind: 'drop-answer'; readonly noticedAfterMs: number }
  /** The request is executed twice. The caller gets one of the two answers. */
  | { readonly kind: 'duplicate'; readonly answer: 'first' | 'second' }
  | { readonly kind: 'fail'; readonly error: HoldfastError };

/** Decides about a call. `undefined` means `pass`. */
export type Rule = (call: Call, random: Random) => Verdict | undefined;

export const pass: Verdict = { kind: 'pass' };

export function delay(ms: number, next: Verdict = pass): Verdict {
  return { kind: 'delay', ms, next };
}

export function delayAnswer(ms: number): Verdict {
  return { kind: 'delay-answer', ms };
}

export function dropRequest(noticedAfterMs = 0): Verdict {
  return { kind: 'drop-request', noticedAfterMs };
}

export function dropAnswer(noticedAfterMs = 0): Verdict {
  return { kind: 'drop-answer', noticedAfterMs };
}

/**
 * Executes the request twice. By default the caller gets the second answer, as with a transport that resends a request
 * after a lost connection.
 */
export function duplicate(answer: 'first' | 'second' = 'second'): Verdict {
  return { kind: 'duplicate', answer };
}

export function failWith(code: ErrorCode, outcome: Outcome = 'rejected'): Verdict {
  return { kind: 'fail', error: new HoldfastError(code, `injected: ${code}`, { outcome }) };
}

/** A rule for all calls of one method, or for the nth only. */
export function onMethod(method: KvMethod, verdict: Verdict, nth?: number): Rule {
  return (call) =>
    call.method === method && (nth === undefined || call.nth === nth) ? verdict : undefined;
}

/**
 * A rule for the call with this number, counted over all methods. Useful to inject a fault at every
 * position.
 */
export function onCall(number: number, verdict: Verdict): Rule {
  return (call) => (call.number === number ? verdict : undefined);
}

/** A rule that affects calls at random. */
export function sometimes(probability: number, verdict: Verdict): Rule {
  return (_call, random) => (random.chance(probability) ? verdict : undefined);
}
