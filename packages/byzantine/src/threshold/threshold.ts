/**
 * Certificates with one signature for one public key, in place of a list. The key is a polynomial over the scalars of
 * BLS12-381. The secret of each witness is the value of the polynomial at the id of that witness's own key (its
 * `place`). The witness signs a share with this secret. Enough shares combine to a signature by the value at 0, which
 * no witness knows.
 */

import { invalidArgument } from 'holdfast/backend';
import { type Bytes, EMPTY, fromBase64url, toBase64url } from 'holdfast/internal';
import type { VerifierKey } from '../note.ts';
import { calculate, type Share } from './curve-thread.ts';
import { parseThresholdKey, type ThresholdKey, writeThresholdKey } from './threshold-key.ts';

export const THRESHOLD_BYTES = 48;

/** What `holdfast witness run --share` reads. */
interface ShareFile {
  /**
   * The public key of the only witness that may use this share. A witness that was set up anew has a new key and must
   * not use it, because it has forgotten what it has signed.
   */
  readonly witness: string;
  readonly threshold: string;
  readonly secret: string;
}

/** Makes a new threshold key, and the text of a share file for each witness, in their order. Errors: `invalid-argument`. */
export async function dealShares(
  witnesses: readonly VerifierKey[],
  needed: number,
): Promise<{ readonly key: string; readonly files: readonly string[] }> {
  const places = witnesses.map(({ id }) => id);
  // A witness with id 0 would get the secret of the whole key. Two witnesses with equal ids would get the same share.
  if (new Set([0, ...places]).size <= places.length) {
    throw invalidArgument('a witness has the id 0 or that of another one: start it anew');
  }
  const { key, secrets } = (await calculate('deal', { needed, places }))!;
  const threshold = writeThresholdKey(key);
  const files = witnesses.map((witness, i): string => {
    const file: ShareFile = { witness: witness.text, threshold, secret: toBase64url(secrets[i]!) };
    return `${JSON.stringify(file)}\n`;
  });
  return { key: threshold, files };
}

/** Returns the secret of a share file. Errors: `invalid-argument` if it is damaged or belongs to another witness. */
export async function readShare(
  file: string,
  own: VerifierKey,
  inPolicy?: ThresholdKey,
): Promise<Bytes> {
  const { witness, threshold, secret } = parseShareFile(file);
  if (witness !== own.text) {
    throw invalidArgument(`this share is for the witness ${witness}, and this one is ${own.text}`);
  }
  if (inPolicy && inPolicy.text !== threshold)
    throw invalidArgument(
      'the policy has another threshold key: use the share that was dealt with it',
    );
  const key = parseThresholdKey(threshold);
  const bytes = fromBase64url(secret) ?? EMPTY;
  const probe = { text: 'probe', signature: await signShare('probe', bytes) };
  if (await verifyThreshold(key, probe, own.id)) return bytes;
  throw invalidArgument('this share does not belong to its threshold key: copy the file again');
}

function parseShareFile(file: string): ShareFile {
  try {
    const { witness, threshold, secret } = JSON.parse(file) as ShareFile;
    if ([witness, threshold, secret].every((one) => typeof one === 'string')) {
      return { witness, threshold, secret };
    }
  } catch {
    // Reported below.
  }
  throw invalidArgument('this is no share: name a file that holdfast witness deal has written');
}

export async function signShare(text: string, secret: Bytes): Promise<Bytes> {
  return (await calculate('sign', { secret, text })) ?? EMPTY;
}

/** If a share is wrong, so is the result. */
export async function combineShares(shares: readonly Share[]): Promise<Bytes> {
  return (await calculate('combine', { shares })) ?? EMPTY;
}

/** `place` is the id of a witness for its share, or 0 for the whole signature. Errors: `resource-exhausted`. */
export async function verifyThreshold(
  { coefficients }: ThresholdKey,
  signed: { readonly text: string; readonly signature: Bytes },
  place = 0,
): Promise<boolean> {
  return (await calculate('verify', { key: coefficients, place, ...signed })) === true;
}
