/**
 * The interface that locks and guards use to talk to witnesses, the independent servers that cosign
 * locks. `@holdfast/byzantine` implements it.
 */
import type { Bytes } from '../base/bytes.ts';
import { type HoldfastError, invalidArgument } from './errors.ts';
import type { Token } from './token.ts';

/** The maximum clock skew that we assume between honest holders, witnesses, and guards. */
export const SKEW_MS = 1_000;
export const LEASE_MS_MAX = 60_000;

/**
 * A group of independent servers that cosign locks. Get one from `openWitnesses` in
 * `@holdfast/byzantine`, and pass it as the `witnesses` option of a lock, election, or guard.
 * @beta
 */
export interface Witnesses {
  /** Identifies this group of witnesses. Guards store it in place of the lock backend's ID. */
  readonly backendId: string;
  /**
   * Asks the witnesses for a lease. Returns `undefined` if the lock is taken and `request.wait` is
   * false.
   * @internal
   */
  certify(request: CertifyRequest, signal: AbortSignal): Promise<Certification | undefined>;
  /**
   * Parses a certificate without verifying it, so that you can run cheaper checks before `verify`.
   * Throws `invalid-proof` if it's malformed.
   * @internal
   */
  parse(certificate: string): Certificate;
  /**
   * Verifies a certificate's signatures and its holder. Throws `invalid-proof` or
   * `permission-denied` if a check fails. The caller must check the expiration time, which is
   * converted from the group's clock to the wall clock.
   * @internal
   */
  verify(certificate: string): Promise<Certificate>;
}

export interface CertifyRequest {
  readonly lock: string;
  readonly ttlMs: number;
  readonly wait: boolean;
  /** Called before each attempt sends its first request. Throw to prevent the attempt. */
  readonly onAttempt?: (lease: Certification) => void;
  readonly onRetry?: (error: HoldfastError) => void;
}

/** The details of a lease that witnesses sign. */
export interface LeaseClaims {
  readonly group: string;
  readonly lock: string;
  readonly token: Token;
  /**
   * The public key that the holder generated for this grant, in base64url. Guards store it as the
   * session ID.
   */
  readonly key: string;
  /** The holder's key as the group lists it, in the form `NAME+ID+KEY`. */
  readonly holder: string;
  readonly expiresAtMs: number;
}

export interface Certificate extends LeaseClaims {
  /** Checks whether the message was signed with the grant's key. */
  isSigned(message: Bytes, signature: Bytes): boolean;
}

/** A lease granted by the witnesses. It's renewed automatically. */
export interface Certification extends Pick<LeaseClaims, 'token' | 'key'> {
  readonly backendId: string;
  /**
   * The latest certificate. It doesn't give access by itself, because each use must also be signed
   * with `sign`.
   */
  readonly certificate: string;
  /** Whether the lease is still valid, according to the clock right now. */
  readonly isLive: boolean;
  /** Aborts when the lease reaches its deadline or is released. */
  readonly ended: AbortSignal;
  /**
   * Signs one use of the lease. Each kind of message must have its own prefix, so that it can't be
   * mistaken for another kind. Throws `lock-lost` if the lease is no longer held.
   */
  sign(message: Bytes): Bytes;
  /** Releases the lease. It's safe to call twice, has a timeout, and never rejects. */
  release(): Promise<void>;
}

/** Throws `invalid-argument` if the `witnesses` option didn't come from `openWitnesses`. */
export function checkWitnesses(witnesses: Witnesses | undefined): Witnesses | undefined {
  if (witnesses === undefined || typeof witnesses?.certify === 'function') return witnesses;
  throw invalidArgument('witnesses: expected the result of `await openWitnesses(…)`');
}
