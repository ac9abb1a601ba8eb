/**
 * Certificates: sealed tokens (`model/seal.ts`) that several witnesses have signed instead of one authority. The key id is
 * `witnesses`, and the signature is a list: for each witness the id of its key in 4 bytes, and 64 bytes of Ed25519.
 *
 * With `n = 3f + 1` witnesses, two groups of `2f + 1` share an honest witness even if `f` witnesses lie. An honest
 * witness signs a token for one holder name only, while it remembers the lock. Any party that has the seal can get
 * the certificate; see the limits in docs/witnesses.md.
 */
import { sign, verify } from 'node:crypto';
import { fromBase64url, toBase64url } from '../base/base64url.ts';
import { type Bytes, concatBytes, getUint32, utf8 } from '../base/bytes.ts';
import type { SealKeySet } from '../guard/seals/seal.ts';
import { invalidArgument } from '../model/errors.ts';
import { type SealClaims, writeSeal } from '../model/seal.ts';
import { type SignerKey, type VerifierKey, withKeyId } from './note.ts';
import type { Policy } from './policy.ts';

const KEY_ID = 'witnesses';
/** The id of the key, and the signature. */
const ENTRY_BYTES = 4 + 64;

/** A certificate with one signature. */
export function writeCertificate(claims: SealClaims, key: SignerKey): string {
  return writeSeal(claims, KEY_ID, (signed) => withKeyId(key, sign(null, signed, key.secret)));
}

/** The text that witnesses sign, for the claims of a sealed token. */
export function signedText(sealed: string, keyId: string = KEY_ID): string {
  const [version, , claims] = sealed.split('.');
  return `${version}.${keyId}.${claims}`;
}

/** Returns the signature from the answer of a witness, or `undefined` if it has signed something else. */
export function signatureOf(answer: string, signed: string, by: VerifierKey): Bytes | undefined {
  const list = answer.startsWith(`${signed}.`) && fromBase64url(answer.slice(signed.length + 1));
  // Accept exactly one entry. Extra bytes from a dishonest witness would make the certificate too long.
  const isOne = list && list.length === ENTRY_BYTES && countSigners(utf8(signed), list, [by]) === 1;
  return isOne ? list : undefined;
}

export function joinSignatures(signed: string, signatures: readonly Bytes[]): string {
  return `${signed}.${toBase64url(concatBytes(...signatures))}`;
}

/** Counts the witnesses with a valid signature. Only the first entry of each witness is checked. */
function countSigners(signed: Bytes, list: Bytes, witnesses: readonly VerifierKey[]): number {
  const remaining = new Map(witnesses.map(({ id, key }) => [id, key]));
  let signers = 0;
  for (let at = 0; at + ENTRY_BYTES <= list.length; at += ENTRY_BYTES) {
    const id = getUint32(list, at);
    const key = remaining.get(id);
    remaining.delete(id);
    if (key && verify(null, signed, key, list.subarray(at + 4, at + ENTRY_BYTES))) signers++;
  }
  return signers;
}

/** The keys with which a guard verifies certificates: `seal: { keys, required: true }`. */
export function certificateKeys(witnesses: readonly VerifierKey[], needed: number): SealKeySet {
  const verifyList = (signed: Bytes, list: Bytes): boolean =>
    countSigners(signed, list, witnesses) >= needed;
  return { signer: undefined, verifiers: new Map([[KEY_ID, verifyList]]) };
}

/**
 * Returns how many witnesses must sign a token. Errors: `invalid-argument` unless the quorum is one group of all
 * witnesses, and large enough that dishonest witnesses (fewer than a third) cannot certify two holder names.
 */
export function requiredSigners({ quorum, witnesses }: Policy): number {
  const [group] = quorum.members;
  const isWhole = group && 'members' in group && group.members.length === witnesses.length;
  if (!isWhole || !group.members.every((member) => 'key' in member)) {
    throw invalidArgument('to certify tokens, the quorum must be one group of all witnesses');
  }
  const liars = Math.floor((witnesses.length - 1) / 3);
  const least = Math.floor((witnesses.length + liars) / 2) + 1;
  if (group.needed >= least) return group.needed;
  const text = `with ${group.needed} of ${witnesses.length} witnesses, ${liars || 'none'} of which may lie, two holders could get a certificate for one token: ask for ${least}`;
  throw invalidArgument(text);
}
