/**
 * Serves the public signing keys at a well-known URL, where guards can fetch them without
 * authentication.
 */
import { createHash } from 'node:crypto';
import { HoldfastError } from 'holdfast';
import { writeSigningKeys } from 'holdfast/internal';
import type { Page } from '../http/exchange.ts';
import type { SigningKeys } from './keys.ts';

/** Upper bound for how long a cached copy can list a key that was discarded. */
const MAX_AGE_SECONDS = 300;

export async function signingKeysPage(keys: SigningKeys): Promise<Page> {
  try {
    const body = writeSigningKeys(await keys.published());
    const etag = `"${createHash('sha256').update(body).digest('base64url').slice(0, 22)}"`;
    const fields = {
      'cache-control': `public, max-age=${MAX_AGE_SECONDS}`,
      etag,
      'content-type': 'application/jwk-set+json',
    };
    return { status: 200, fields, body };
  } catch (error) {
    const fields = { 'content-type': 'text/plain', 'cache-control': 'no-store' };
    return { status: 503, fields, body: `${HoldfastError.from(error).message}\n` };
  }
}
