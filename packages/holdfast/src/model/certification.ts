/** What locks and guards need of witnesses. `@holdfast/byzantine` implements it. */
import type { Bytes } from '../base/bytes.ts';
import { type HoldfastError, invalidArgument } from './errors.ts';
import type { Token } from './token.ts';

/** The largest difference between the clocks of honest holders, witnesses and guards. */
export const SKEW_MS = 1_000;
export const LEASE_MS_MAX = 60_000;

/** The result of `openWitnesses` from `@holdfast/byzantine`, for the option `witnesses` of locks, elections and guards. @beta */
export interface Witnesses {
  /** The name that guards pin. */
  readonly backendId: string;
  /** Returns `undefined` if the lock is taken and the request may not wait. @internal */
  certify(request: CertifyRequest, signal: AbortSignal): Promise<Certification | undefined>;
  /**
   * Checks the signatures and the holder. The caller checks the expiry, which is converted from the group's time to that of
   * the wall clock. Errors: `invalid-proof`, `permission-denied`. @internal
   */
  verify(certificate: string): Promise<VerifiedCertificate>;
}

export interface CertifyRequest {
  readonly lock: string;
  readonly ttlMs: number;
  readonly wait: boolean;
  /** Gets each attempt before its first request. Throws to prevent it. */
  readonly onAttempt?: (lease: Certification) => void;
  readonly onRetry?: (error: HoldfastError) => void;
}

/** What witnesses sign. */
export interface LeaseClaims {
  readonly group: string;
  readonly lock: string;
  readonly token: Token;
  /** The public key that the holder has made for this grant, in base64url. Guards store it as the session. */
  readonly key: string;
  /** The listed key of the holder, as `NAME+ID+KEY`. */
  readonly holder: string;
  readonly expiresAtMs: number;
}

export interface VerifiedCertificate extends LeaseClaims {
  /** Whether the key of the grant has signed this. */
  isSigned(message: Bytes, signature: Bytes): boolean;
}

/** A lease at the witnesses, which renews itself. */
export interface Certification extends Pick<LeaseClaims, 'token' | 'key'> {
  readonly backendId: string;
  /** The newest one. It opens nothing without a signed use. */
  readonly certificate: string;
  /** Reads the clock. */
  readonly isLive: boolean;
  /** Aborts at the deadline, and at the release. */
  readonly ended: AbortSignal;
  /** Signs a use. Each kind of message must begin in its own way. Errors: `lock-lost`. */
  sign(message: Bytes): Bytes;
  /** Idempotent, limited in time, and never rejects. */
  release(): Promise<void>;
}

/** Errors: `invalid-argument`. */
export function checkWitnesses(witnesses: Witnesses | undefined): Witnesses | undefined {
  if (witnesses === undefined || typeof witnesses?.certify === 'function') return witnesses;
  throw invalidArgument('witnesses: expected the result of `await openWitnesses(…)`');
}
