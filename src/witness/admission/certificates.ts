/**
 * Gets and checks certificates: `hfc1.CLAIMS.SIGNATURE`. The signature covers all before the last dot. It is one threshold
 * signature, or a list with the id of a witness's key and its Ed25519 signature in each entry.
 */
import { sign, verify } from 'node:crypto';
import { fromBase64url, toBase64url } from '../../base/base64url.ts';
import { type Bytes, concatBytes, EMPTY, getUint32, utf8 } from '../../base/bytes.ts';
import type { LeaseClaims, VerifiedCertificate } from '../../model/certification.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type AskOptions, askWitnesses } from '../ask.ts';
import { type SignerKey, type VerifierKey, withKeyId } from '../note.ts';
import { findHolder, type Policy, requiredSigners } from '../policy.ts';
import { combineShares, THRESHOLD_BYTES, verifyThreshold } from '../threshold/threshold.ts';
import { grantKeyOf, parseClaims, writeClaims } from './messages.ts';

const VERSION = 'hfc1';
const ENTRY_BYTES = 4 + 64;
/** A grant shows its certificate with each use, so this many valid ones are remembered. */
const REMEMBERED_MAX = 1_000;

export function signedText(claims: LeaseClaims): string {
  return `${VERSION}.${writeClaims(claims)}`;
}

/** One entry of the list. */
export function signClaims(claims: LeaseClaims, key: SignerKey): Bytes {
  return withKeyId(key, sign(null, utf8(signedText(claims)), key.secret));
}

export function writeCertificate(claims: LeaseClaims, signatures: readonly Bytes[]): string {
  return `${signedText(claims)}.${toBase64url(concatBytes(...signatures))}`;
}

/** `request` is the signed request for the claims. Errors: those of `askWitnesses`. */
export async function getCertificate(
  policy: Policy,
  { claims, request }: { readonly claims: LeaseClaims; readonly request: string },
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
        throw new HoldfastError('proof-invalid', 'its signature does not hold');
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
  // Checks are slow, so single shares are checked only if their combination is wrong.
  let signature = await combineShares(await collect('sign-share', () => true));
  if (!(await verifyThreshold(threshold, { text, signature }))) {
    const isShare = (share: Bytes, { id }: VerifierKey) =>
      verifyThreshold(threshold, { text, signature: share }, id);
    signature = await combineShares(await collect('sign-share', isShare));
  }
  return writeCertificate(claims, [signature]);
}

export class CertificateVerifier {
  readonly #policy: Policy;
  readonly #valid = new Map<string, VerifiedCertificate>();

  constructor(policy: Policy) {
    this.#policy = policy;
  }

  /** Does not check the expiry. Errors: `proof-invalid`, `permission-denied`. */
  async verify(certificate: string): Promise<VerifiedCertificate> {
    const known = this.#valid.get(certificate);
    if (known) return known;
    const [version, encoded = '', signature = '', more] = `${certificate}`.split('.', 4);
    const claims = version === VERSION && more === undefined && parseClaims(encoded);
    if (!claims) throw new HoldfastError('proof-invalid', 'this is not a certificate of witnesses');
    findHolder(this.#policy, claims);
    if (
      !(await isSignedByQuorum(this.#policy, signedText(claims), fromBase64url(signature) ?? EMPTY))
    ) {
      throw new HoldfastError('proof-invalid', 'too few witnesses have signed this certificate');
    }
    const key = grantKeyOf(claims);
    const verified: VerifiedCertificate = {
      ...claims,
      isSigned: (message, bytes) => verify(null, message, key, bytes),
    };
    if (this.#valid.set(certificate, verified).size > REMEMBERED_MAX)
      this.#valid.delete(this.#valid.keys().next().value!);
    return verified;
  }
}

async function isSignedByQuorum(policy: Policy, text: string, signature: Bytes): Promise<boolean> {
  const { threshold, witnesses } = policy;
  if (threshold && signature.length === THRESHOLD_BYTES)
    return await verifyThreshold(threshold, { text, signature });
  return (
    countSigners(
      text,
      signature,
      witnesses.map(({ key }) => key),
    ) >= requiredSigners(policy)
  );
}

/** Only the first entry of each witness counts. Unknown ones are ignored, because the policy may just have changed. */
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
