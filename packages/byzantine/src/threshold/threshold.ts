/**
 * Threshold certificates, which replace the list of signatures with one signature under one public
 * key.
 *
 * The key is a polynomial over the BLS12-381 scalar field. Each witness's secret is the
 * polynomial's value at that witness's key ID (its `place`), and the witness uses it to produce a
 * signature share. Enough shares combine into a signature under the value at 0, which no witness
 * knows.
 */

import { invalidArgument } from 'holdfast/backend';
import { type Bytes, EMPTY } from 'holdfast/internal';
import { fromBase64url, toBase64, toBase64url } from '../base64.ts';
import type { VerifierKey } from '../note.ts';
import { calculate, type Share } from './curve-thread.ts';
import { parseThresholdKey, type ThresholdKey, writeThresholdKey } from './threshold-key.ts';

export const THRESHOLD_BYTES = 48;

/** The content of the file that `holdfast witness run --share` reads. */
interface ShareFile {
  /**
   * The public key of the only witness that may use this share. A recreated witness has a new key
   * and must not reuse the share, because it has lost its record of what it signed.
   */
  readonly witness: string;
  readonly threshold: string;
  readonly secret: string;
}

/**
 * Generates a threshold key and one share file for each witness, in the same order as `witnesses`.
 * Throws `invalid-argument` if a witness's key ID is 0.
 */
export async function dealShares(
  witnesses: readonly VerifierKey[],
  needed: number,
): Promise<{ readonly key: string; readonly files: readonly string[] }> {
  const places = witnesses.map(({ id }) => id);
  // A witness with ID 0 would receive the group's entire secret instead of a share.
  if (places.includes(0))
    throw invalidArgument("A witness's key ID is 0. Create that witness again to get a new key.");
  const { key, secrets } = (await calculate('deal', { needed, places }))!;
  const threshold = writeThresholdKey(toBase64(key), witnesses);
  const files = witnesses.map((witness, i): string => {
    const file: ShareFile = { witness: witness.text, threshold, secret: toBase64url(secrets[i]!) };
    return `${JSON.stringify(file)}\n`;
  });
  return { key: threshold, files };
}

/**
 * Returns the secret from a share file. Throws `invalid-argument` if the file is corrupt, belongs
 * to another witness, or doesn't match the policy's threshold key.
 */
export async function readShare(
  file: string,
  own: VerifierKey,
  inPolicy?: ThresholdKey,
): Promise<Bytes> {
  const { witness, threshold, secret } = parseShareFile(file);
  if (witness !== own.text) {
    throw invalidArgument(
      `This share is for the witness ${witness}, but this witness is ${own.text}.`,
    );
  }
  if (inPolicy && inPolicy.text !== threshold)
    throw invalidArgument(
      "The policy has a different threshold key than this share. Use the share that was generated with the policy's key.",
    );
  const key = parseThresholdKey(threshold);
  const bytes = fromBase64url(secret) ?? EMPTY;
  const probe = { text: 'probe', signature: await signShare('probe', bytes) };
  if (await verifyThreshold(key, probe, own.id)) return bytes;
  throw invalidArgument("This share doesn't match its threshold key. Copy the file again.");
}

function parseShareFile(file: string): ShareFile {
  try {
    const { witness, threshold, secret } = JSON.parse(file) as ShareFile;
    if ([witness, threshold, secret].every((one) => typeof one === 'string')) {
      return { witness, threshold, secret };
    }
  } catch {
    // Invalid JSON gets the same error as a missing field.
  }
  throw invalidArgument('This is not a share file. Use a file created by "holdfast witness deal".');
}

export async function signShare(text: string, secret: Bytes): Promise<Bytes> {
  return (await calculate('sign', { secret, text })) ?? EMPTY;
}

/** Combines signature shares without checking them. If any share is invalid, the result is too. */
export async function combineShares(shares: readonly Share[]): Promise<Bytes> {
  return (await calculate('combine', { shares })) ?? EMPTY;
}

/**
 * Verifies a combined signature, or one witness's share if `place` is that witness's key ID. Throws
 * `resource-exhausted` if too many operations are waiting.
 */
export async function verifyThreshold(
  { coefficients }: ThresholdKey,
  signed: { readonly text: string; readonly signature: Bytes },
  place = 0,
): Promise<boolean> {
  return (await calculate('verify', { key: coefficients, place, ...signed })) === true;
}
