/**
 * Creates a signed token, which states the resource, its holder, the fencing token, and an
 * expiration time.
 *
 * The steps have to run in this order:
 *
 * 1. Read the clock first, so that a pause before signing can't extend the expiration time.
 * 2. Check the lock request.
 * 3. Read the signing key last, so that we never use a key that was retired before step 1.
 */

import { HoldfastError } from 'holdfast';
import type { SignedTokenClaims } from 'holdfast/internal';
import { SIGNED_TOKEN_LIFE_MS_MAX, writeSignedToken } from 'holdfast/internal';
import { leaseHex } from '../../kv/model/lease.ts';
import type { Header, LeaseId } from '../../kv/model/transaction.ts';
import type { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import { heldLockRequest, type LockRequestRef } from './lock-request.ts';

export interface SigningResult {
  readonly header: Header;
  readonly signed: string;
  readonly claims: SignedTokenClaims;
  readonly validMs: number;
}

const HOLDER_LENGTH_MAX = 200;
/** Attempts when the epoch number is raised between reading the lock request and reading the key. */
const ATTEMPTS_MAX = 4;

export async function signToken(
  backend: Backend,
  request: LockRequestRef,
  call: Call,
): Promise<SigningResult> {
  backend.authorizer.requireUser(call.identity);
  const view = backend.view(call);
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    const wallMs = backend.options.clock.wall();
    const { token, resource, lease, header } = await heldLockRequest(backend, request, call);
    // This follows `heldLockRequest`, so that a caller without permission consumes none of its tenant's quota.
    const backendId = await backend.backendId(call);
    const validMs = await remainingLifeMs(backend, lease, call);
    const signer = await backend.admission.cheap(call, () => backend.signingKeys.signer());
    if (header.epochNumber !== signer.epochNumber) continue;
    // The signed token names the caller's tenant, so the lock request must be one of that tenant.
    backend.authorizeAgain(call, view, []);
    const claims: SignedTokenClaims = {
      token,
      tenant: backend.authorizer.tenantOf(call.identity) ?? '',
      resource,
      holder: holderOf(call, lease),
      backendId,
      expiresAtMs: wallMs + validMs,
    };
    return { header, claims, validMs, signed: writeSignedToken(claims, signer.keyId, signer.sign) };
  }
  throw new HoldfastError(
    'conflict',
    "Can't sign the token because the epoch number keeps changing. Try again.",
  );
}

/** The remaining lifetime of the lease, without further renewals, up to the limit of guards. */
async function remainingLifeMs(backend: Backend, lease: LeaseId, call: Call): Promise<number> {
  const { remainingTtlMs } = await backend.admission.cheap(call, () =>
    backend.view(call).leaseInfo(lease),
  );
  const validMs = Math.floor(Math.min(remainingTtlMs, SIGNED_TOKEN_LIFE_MS_MAX));
  if (validMs > 0) return validMs;
  throw new HoldfastError('lease-not-found', `Lease ${leaseHex(lease)} expired or was revoked.`);
}

/** Only what the server has verified: the lease, and the user if access control is on. */
function holderOf({ identity }: Call, lease: LeaseId): string {
  const of = `lease ${leaseHex(lease)}`;
  return identity.user === undefined ? of : `${identity.user.slice(0, HOLDER_LENGTH_MAX)}, ${of}`;
}
