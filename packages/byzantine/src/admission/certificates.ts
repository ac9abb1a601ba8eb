/**
 * Obtains and verifies lock certificates, which have the form `hfc1.CLAIMS.SIGNATURE`. The
 * signature covers everything before the last dot. It's either a list of witness key IDs and
 * Ed25519 signatures, or a single threshold signature endorsed by the holder.
 */

import { sign, verify } from 'node:crypto';
import { HoldfastError } from 'holdfast';
import {
  type Bytes,
  type Certificate,
  concatBytes,
  EMPTY,
  getUint32,
  type LeaseClaims,
  utf8,
} from 'holdfast/internal';
import { type AskOptions, askWitnesses } from '../ask.ts';
import { fromBase64url, toBase64url } from '../base64.ts';
import { type SignerKey, type VerifierKey, withKeyId } from '../note.ts';
import { findHolder, type Policy, requiredSigners } from '../policy.ts';
import { RecentResults } from '../recent-results.ts';
import { combineShares, THRESHOLD_BYTES, verifyThreshold } from '../threshold/threshold.ts';
import { grantKeyOf, parseClaims, writeClaims } from './messages.ts';

const VERSION = 'hfc1';
const ENTRY_BYTES = 4 + 64;
const ENDORSED_BYTES = THRESHOLD_BYTES + 64;

export function signedText(claims: LeaseClaims): string {
  return `${VERSION}.${writeClaims(claims)}`;
}

/** Returns one witness's entry in a certificate's signature list: its key ID and its signature. */
export function signClaims(claims: LeaseClaims, key: SignerKey): Bytes {
  return withKeyId(key, sign(null, utf8(signedText(claims)), key.secret));
}

export function writeCertificate(claims: LeaseClaims, signatures: readonly Bytes[]): string {
  return `${signedText(claims)}.${toBase64url(concatBytes(...signatures))}`;
}

/**
 * Adds the holder's signature to a threshold certificate. Guards check it first because threshold
 * signatures are slow to verify, and anyone could otherwise keep a guard busy with forgeries.
 */
export function endorse(claims: LeaseClaims, signature: Bytes, holder: SignerKey): string {
  const endorsement = sign(null, utf8(writeCertificate(claims, [signature])), holder.secret);
  return writeCertificate(claims, [signature, endorsement]);
}

/**
 * Collects a quorum's signatures. `request` is the signed request for the claims. Throws the same
 * errors as `askWitnesses`.
 */
export async function getCertificate(
  policy: Policy,
  {
    claims,
    request,
    holder,
  }: { readonly claims: LeaseClaims; readonly request: string; readonly holder: SignerKey },
  options: AskOptions,
): Promise<string> {
  const text = signedText(claims);
  const collect = (
    path: string,
    isValid: (bytes: Bytes, by: VerifierKey) => boolean | Promise<boolean>,
  ) =>
    askWitnesses(
      policy,
      async ({ key }, post) => {
        const bytes = fromBase64url(await post(path, request));
        if (bytes && (await isValid(bytes, key))) return { place: key.id, bytes };
        throw new HoldfastError('invalid-proof', 'Its signature is invalid.');
      },
      options,
    );
  const { threshold } = policy;
  if (!threshold) {
    const entries = await collect(
      'sign-lease',
      (bytes, by) => countSigners(text, bytes, [by]) === 1,
    );
    return writeCertificate(
      claims,
      entries.map(({ bytes }) => bytes),
    );
  }
  // Verifying a threshold signature is slow, so we only check the individual shares if the combined
  // signature is invalid.
  let signature = await combineShares(await collect('sign-share', () => true));
  if (!(await verifyThreshold(threshold, { text, signature }))) {
    const isShare = (share: Bytes, { id }: VerifierKey) =>
      verifyThreshold(threshold, { text, signature: share }, id);
    signature = await combineShares(await collect('sign-share', isShare));
  }
  return endorse(claims, signature, holder);
}

/** Parses a certificate without verifying it. Throws `invalid-proof` if it's malformed. */
export function parseCertificate(certificate: string): Certificate {
  const [version, encoded = '', , more] = `${certificate}`.split('.', 4);
  const claims = version === VERSION && more === undefined && parseClaims(encoded);
  if (!claims) throw new HoldfastError('invalid-proof', 'This is not a witness certificate.');
  return {
    ...claims,
    isSigned: (message, bytes) => verify(null, message, grantKeyOf(claims), bytes),
  };
}

export class CertificateVerifier {
  readonly #policy: Policy;
  readonly #valid = new RecentResults<Certificate>();

  constructor(policy: Policy) {
    this.#policy = policy;
  }

  /**
   * Verifies a certificate's signatures, but not its expiration time. Threshold signatures are slow
   * to verify and anyone can replay an old certificate, so run every other check first. Throws
   * `invalid-proof` or `permission-denied`.
   */
  verify(certificate: string): Promise<Certificate> {
    return this.#valid.get(certificate, () => this.#verify(certificate));
  }

  async #verify(certificate: string): Promise<Certificate> {
    const parsed = parseCertificate(certificate);
    const signature = fromBase64url(certificate.split('.')[2] ?? '') ?? EMPTY;
    if (await isSignedByQuorum(this.#policy, parsed, signature)) return parsed;
    throw new HoldfastError('invalid-proof', 'Too few witnesses signed this certificate.');
  }
}

async function isSignedByQuorum(
  policy: Policy,
  claims: LeaseClaims,
  bytes: Bytes,
): Promise<boolean> {
  const { threshold, witnesses } = policy;
  const holder = findHolder(policy, claims);
  const text = signedText(claims);
  if (!threshold || bytes.length !== ENDORSED_BYTES) {
    const keys = witnesses.map(({ key }) => key);
    return countSigners(text, bytes, keys) >= requiredSigners(policy);
  }
  const [signature, endorsement] = [
    bytes.subarray(0, THRESHOLD_BYTES),
    bytes.subarray(THRESHOLD_BYTES),
  ];
  return (
    verify(null, utf8(writeCertificate(claims, [signature])), holder.key, endorsement) &&
    (await verifyThreshold(threshold, { text, signature }))
  );
}

/**
 * Counts the witnesses that have a valid signature in `list`. Only each witness's first entry is
 * checked. Entries from unknown witnesses are ignored, because the policy may have just changed.
 */
function countSigners(text: string, list: Bytes, witnesses: readonly VerifierKey[]): number {
  if (list.length % ENTRY_BYTES !== 0 || list.length > witnesses.length * ENTRY_BYTES) return 0;
  const remaining = new Map(witnesses.map(({ id, key }) => [id, key]));
  let signers = 0;
  for (let at = 0; at < list.length; at += ENTRY_BYTES) {
    const id = getUint32(list, at);
    const key = remaining.get(id);
    remaining.delete(id);
    if (key && verify(null, utf8(text), key, list.subarray(at + 4, at + ENTRY_BYTES))) signers++;
  }
  return signers;
}
