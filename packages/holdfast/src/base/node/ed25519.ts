/**
 * Ed25519 keys as base64url strings, matching the `x` and `d` fields of a JWK.
 *
 * We avoid `export({ format: 'jwk' })` because it deadlocks on Node.js 20, about once in every few
 * thousand keys. It holds a lock on the key while allocating strings, and if that triggers garbage
 * collection of the job that generated the key, the collector waits for the same lock.
 */
import { generateKeyPairSync, type KeyObject } from 'node:crypto';

const KEY_BYTES = 32;
const PUBLIC = { type: 'spki', format: 'der' } as const;

export interface Ed25519Pair {
  readonly public: string;
  readonly secret: string;
}

export function generateEd25519(): Ed25519Pair {
  const { publicKey, privateKey } = generateKeyPairSync('ed25519', {
    publicKeyEncoding: PUBLIC,
    privateKeyEncoding: { type: 'pkcs8', format: 'der' },
  });
  return { public: lastBytes(publicKey), secret: lastBytes(privateKey) };
}

export function publicEd25519(key: KeyObject): string {
  return lastBytes(key.export(PUBLIC));
}

/** Extracts the raw key, which comes last in both DER encodings (RFC 8410). */
function lastBytes(der: Buffer): string {
  return der.subarray(-KEY_BYTES).toString('base64url');
}
