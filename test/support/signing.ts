/** Signs tokens the way a Holdfast server does, so that a guard can be tested without one. */
import { createPrivateKey, sign } from 'node:crypto';
import { generateEd25519 } from '../../packages/holdfast/src/base/node/ed25519.ts';
import {
  type SigningKey,
  type SigningKeySet,
  signingKeySet,
} from '../../packages/holdfast/src/guard/signed-tokens/signed-token.ts';
import {
  type SignedTokenClaims,
  writeSignedToken,
} from '../../packages/holdfast/src/model/signed-token.ts';

export interface KeyPair extends SigningKey {
  readonly secret?: string;
}

export interface SignerKeySet extends SigningKeySet {
  readonly signer: KeyPair | undefined;
}

export function generateSigningKey(id: string): Required<KeyPair> {
  return { id, ...generateEd25519() };
}

/** A key set that also signs, with the first key that has a secret. */
export function signerKeySet(keys: readonly KeyPair[]): SignerKeySet {
  return { ...signingKeySet(keys), signer: keys.find(({ secret }) => secret) };
}

export function signToken({ signer }: SignerKeySet, claims: SignedTokenClaims): string {
  if (!signer?.secret) throw new Error('no key in this set has a secret');
  const jwk = { kty: 'OKP', crv: 'Ed25519', x: signer.public, d: signer.secret };
  const key = createPrivateKey({ key: jwk, format: 'jwk' });
  return writeSignedToken(claims, signer.id, (signed) => sign(null, signed, key));
}
