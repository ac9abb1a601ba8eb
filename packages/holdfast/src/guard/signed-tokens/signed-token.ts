/**
 * Signs and verifies signed tokens with Ed25519 (`model/signed-token.ts` defines their format). Verification needs only public
 * keys, and no connection. Keys rotate: a set signs with the newest key, and verifies with all.
 */
import { createPrivateKey, createPublicKey, type KeyObject, sign, verify } from 'node:crypto';
import { generateEd25519 } from '../../base/node/ed25519.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import {
  isKeyId,
  readSignedToken,
  type SignedTokenClaims,
  type SignedTokenExpectation,
  writeSignedToken,
} from '../../model/signed-token.ts';

/** A key pair. `public` and `secret` are 32 bytes each, in base64url. Only the server has the secret. @beta */
export interface SigningKey {
  readonly id: string;
  readonly public: string;
  readonly secret?: string;
}

/** @beta */
export interface SigningKeySet {
  /** Undefined when no key of the set can sign. */
  readonly signer: { readonly id: string; readonly key: KeyObject } | undefined;
  readonly verifiers: ReadonlyMap<string, KeyObject>;
}

export function generateSigningKey(id: string): Required<SigningKey> {
  return { id, ...generateEd25519() };
}

/** The set signs with the first key that has a secret, so put the newest key first. It verifies with all keys. @beta */
export function signingKeySet(keys: readonly SigningKey[]): SigningKeySet {
  const verifiers = new Map<string, KeyObject>();
  let signer: SigningKeySet['signer'];
  for (const { id, public: x, secret: d } of keys) {
    if (!isKeyId(id)) {
      throw invalidArgument(`${JSON.stringify(id)} is not a key id`);
    }
    try {
      const jwk = { kty: 'OKP', crv: 'Ed25519', x };
      verifiers.set(id, createPublicKey({ key: jwk, format: 'jwk' }));
      if (d && !signer) {
        signer = { id, key: createPrivateKey({ key: { ...jwk, d }, format: 'jwk' }) };
      }
    } catch (cause) {
      throw new HoldfastError('invalid-argument', `key ${id} is not an Ed25519 key`, { cause });
    }
  }
  return { signer, verifiers };
}

/** For other servers and for tests. A Holdfast server signs its tokens itself. */
export function signToken({ signer }: SigningKeySet, claims: SignedTokenClaims): string {
  if (!signer) throw invalidArgument('no key of this set can sign');
  return writeSignedToken(claims, signer.id, (signed) => sign(null, signed, signer.key));
}

/** Returns the claims of a signed token that is valid for this resource now. Errors: `token-unsigned`. */
export function verifySignedToken(
  { verifiers }: SigningKeySet,
  signedToken: string,
  expected: SignedTokenExpectation,
  wallMs: number,
): SignedTokenClaims {
  return readSignedToken(signedToken, expected, {
    wallMs,
    verify: (keyId, signed, signature) => {
      const key = verifiers.get(keyId);
      return key && verify(null, signed, key, signature);
    },
  });
}
