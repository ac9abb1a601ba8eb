/**
 * Reads and writes the public keys that a server publishes for guards. The format is a JSON Web Key
 * Set (RFC 7517) of Ed25519 keys (RFC 8037).
 */
import { fromBase64url } from '../base/base64url.ts';
import { invalidArgument } from './errors.ts';
import { isKeyId } from './signed-token.ts';

/** The path where a server publishes its keys. It doesn't require authentication. */
export const SIGNING_KEYS_PATH = '/.well-known/holdfast-signing-keys';

const PUBLIC_KEY_BYTES = 32;
const KEYS_MAX = 256;

/** A key for verifying signed tokens. `public` is the 32-byte key in base64url. @beta */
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

/**
 * Parses a JSON Web Key Set, ignoring keys that aren't Ed25519. Throws `invalid-argument` if the
 * document isn't a key set.
 * @beta
 */
export function readSigningKeys(document: string): PublicSigningKey[] {
  const listed = keysIn(document);
  if (!Array.isArray(listed) || listed.length > KEYS_MAX) {
    throw invalidArgument('The document is not a set of public keys. Expected a JSON Web Key Set.');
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
