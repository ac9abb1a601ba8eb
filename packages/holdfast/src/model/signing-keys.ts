/**
 * The public keys that a server publishes for guards: a JSON Web Key Set (RFC 7517) with Ed25519 keys
 * (RFC 8037).
 */
import { fromBase64url } from '../base/base64url.ts';
import { invalidArgument } from './errors.ts';
import { isKeyId } from './signed-token.ts';

/** The path at which a server publishes its keys. No login is needed. */
export const SIGNING_KEYS_PATH = '/.well-known/holdfast-signing-keys';

const PUBLIC_KEY_BYTES = 32;
const KEYS_MAX = 256;

/** A public key; `public` is base64url, 32 bytes. @beta */
export interface PublicSigningKey {
  readonly id: string;
  readonly public: string;
}

export function writeSigningKeys(keys: readonly PublicSigningKey[]): string {
  const jwks = keys.map(({ id, public: x }) => ({
    kty: 'OKP',
    crv: 'Ed25519',
    use: 'sig',
    alg: 'EdDSA',
    kid: id,
    x,
  }));
  return JSON.stringify({ keys: jwks });
}

/** Ignores keys of other types. Errors: `invalid-argument` if the document is not a key set. @beta */
export function readSigningKeys(document: string): PublicSigningKey[] {
  const listed = keysIn(document);
  if (!Array.isArray(listed) || listed.length > KEYS_MAX) {
    throw invalidArgument('this is not a set of public keys');
  }
  return listed.flatMap((entry: unknown) => {
    const { kty, crv, kid, x } = Object(entry) as Record<string, unknown>;
    if (kty !== 'OKP' || crv !== 'Ed25519' || !isKeyId(kid) || typeof x !== 'string') return [];
    return fromBase64url(x)?.length === PUBLIC_KEY_BYTES ? [{ id: kid, public: x }] : [];
  });
}

function keysIn(document: string): unknown {
  try {
    return (Object(JSON.parse(document)) as { keys?: unknown }).keys;
  } catch {
    return undefined;
  }
}
