/**
 * Parses grants for a guard that uses witnesses. Certificates are public, so a caller must also
 * prove that it owns the certificate by signing with the matching key.
 */
import { concatBytes, utf8 } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { systemRandom } from '../../base/node/system.ts';
import {
  type Certification,
  LEASE_MS_MAX,
  type LeaseClaims,
  SKEW_MS,
  type Witnesses,
} from '../../model/certification.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import { type ParsedGrant, type PresentedGrant, parsePresented } from './presented-grant.ts';

const CHALLENGE = utf8('holdfast-challenge/v1\n');

/**
 * A request whose certificate and signature have been verified. It's a class so that data from the
 * network can't impersonate it.
 */
export class SignedUse {
  readonly lock: string;
  readonly token: Token;
  readonly claims: LeaseClaims;
  readonly number: number;

  constructor(claims: LeaseClaims, number: number) {
    this.lock = claims.lock;
    this.token = claims.token;
    this.claims = claims;
    this.number = number;
  }
}

/**
 * Parses a `SignedUse`, or a certified grant that this process holds. Can throw `invalid-proof`,
 * `permission-denied`, or `lock-lost`.
 */
export async function parseCertified(
  presented: PresentedGrant,
  witnesses: Witnesses,
  clock: Clock,
): Promise<ParsedGrant> {
  if (presented instanceof SignedUse) {
    const { claims, number } = presented;
    return {
      ...toGrant(claims, witnesses),
      useNumber: number,
      ensureHeld: () => ensureUnexpired(claims, clock),
    };
  }
  const parsed = parsePresented(presented);
  const certification = certificationOf(parsed);
  const { certificate } = certification;
  const claims = await witnesses.verify(certificate);
  const challenge = concatBytes(CHALLENGE, systemRandom.bytes(16));
  if (!claims.isSigned(challenge, certification.sign(challenge))) {
    throw new HoldfastError('invalid-proof', 'The certificate belongs to a different grant.');
  }
  const ensureHeld = (): void => {
    // If the certificate was renewed, `parsed.ensureHeld` is enough to check its new deadline.
    parsed.ensureHeld?.();
    if (certification.certificate === certificate) ensureUnexpired(claims, clock);
  };
  return { ...toGrant(claims, witnesses), ensureHeld };
}

/** Throws `invalid-proof` unless this process holds the grant and witnesses have certified it. */
export function certificationOf({ live }: ParsedGrant): Certification {
  if (live?.certification) return live.certification;
  const text =
    "This guard requires a grant that's certified by witnesses. Use `withLock`, or pass the grant object from `locks.acquire(name, { witnesses })` instead of its string form.";
  throw new HoldfastError('invalid-proof', text);
}

/**
 * Throws `lock-lost` if the certificate has expired, and `invalid-proof` if it expires implausibly
 * late.
 */
export function ensureUnexpired({ lock, token, expiresAtMs }: LeaseClaims, clock: Clock): void {
  const leftMs = expiresAtMs - clock.wall();
  // Without this check, a certificate issued by a fast clock would stay valid for as much longer as
  // that clock was ahead.
  if (leftMs > LEASE_MS_MAX + 2 * SKEW_MS) {
    const text = `The certificate for "${lock}" is from the future. Check this guard's clock. If the witnesses' policy has an "ahead" line, add it to the guard's policy too.`;
    throw new HoldfastError('invalid-proof', text, { token });
  }
  if (leftMs > 0) return;
  const text = `The certificate for "${lock}" expired at ${new Date(expiresAtMs).toISOString()}, before the guard could accept this operation.`;
  throw new HoldfastError('lock-lost', text, { token });
}

function toGrant({ lock, token, key, holder }: LeaseClaims, { backendId }: Witnesses): ParsedGrant {
  return {
    locks: [lock],
    kind: 'lock',
    token,
    sessionId: key,
    holder: holder.split('+')[0],
    certifiedBy: backendId,
  };
}
