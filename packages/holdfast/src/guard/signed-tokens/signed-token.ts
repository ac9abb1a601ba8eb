/**
 * Verifies signed tokens with Ed25519 (`model/signed-token.ts` defines their format). Verification
 * only needs public keys, so it works offline. A set can hold several keys, so that tokens stay
 * valid during key rotation.
 */
import { createPublicKey, type KeyObject, verify } from 'node:crypto';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import {
  isKeyId,
  readSignedToken,
  type SignedTokenClaims,
  type SignedTokenExpectation,
} from '../../model/signed-token.ts';

/** The public half of a server's signing key: 32 bytes in base64url. @beta */
export interface SigningKey {
  readonly id: string;
  readonly public: string;
}

/** @beta */
export interface SigningKeySet {
  readonly verifiers: ReadonlyMap<string, KeyObject>;
}

/** Creates the `keys` that a guard verifies signed tokens with. @beta */
export function signingKeySet(keys: readonly SigningKey[]): SigningKeySet {
  const verifiers = new Map<string, KeyObject>();
  for (const { id, public: x } of keys) {
    if (!isKeyId(id)) throw invalidArgument(`${JSON.stringify(id)} isn't a valid key ID.`);
    try {
      verifiers.set(id, createPublicKey({ key: { kty: 'OKP', crv: 'Ed25519', x }, format: 'jwk' }));
    } catch (cause) {
      throw new HoldfastError('invalid-argument', `Key ${id} isn't an Ed25519 key.`, { cause });
    }
  }
  return { verifiers };
}

/**
 * Returns a signed token's claims. Throws `token-unsigned` unless the token is currently valid for
 * this resource.
 */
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
