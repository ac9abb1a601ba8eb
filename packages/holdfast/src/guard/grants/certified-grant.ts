/** Reads grants for a guard with witnesses. A certificate is public, so it counts only with a signature by its key. */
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

/** A request whose certificate and signature are verified. It is a class, so that no received data can pass for it. */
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

/** Takes a `SignedUse`, or a certified grant of this process. Errors: `invalid-proof`, `permission-denied`, `lock-lost`. */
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
    throw new HoldfastError('invalid-proof', 'the certificate is of another grant');
  }
  const ensureHeld = (): void => {
    // This also checks the deadline of a renewed certificate, which this process has verified.
    parsed.ensureHeld?.();
    if (certification.certificate === certificate) ensureUnexpired(claims, clock);
  };
  return { ...toGrant(claims, witnesses), ensureHeld };
}

/** Errors: `invalid-proof`. */
export function certificationOf({ live }: ParsedGrant): Certification {
  if (live?.certification) return live.certification;
  const text =
    'this guard has witnesses: use withLock, or pass the grant of locks.acquire(name, { witnesses }) itself, not its text';
  throw new HoldfastError('invalid-proof', text);
}

/** Errors: `lock-lost`, `invalid-proof`. */
export function ensureUnexpired({ lock, token, expiresAtMs }: LeaseClaims, clock: Clock): void {
  const leftMs = expiresAtMs - clock.wall();
  // A certificate from a clock that was ahead would otherwise stay valid for as long as that clock was wrong.
  if (leftMs > LEASE_MS_MAX + 2 * SKEW_MS) {
    const text = `the certificate of "${lock}" is from the future: check the clock of this guard, and give it the line "ahead" if the policy of the witnesses has one`;
    throw new HoldfastError('invalid-proof', text, { token });
  }
  if (leftMs > 0) return;
  const text = `the certificate of "${lock}" expired at ${new Date(expiresAtMs).toISOString()}, before this use was admitted`;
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
