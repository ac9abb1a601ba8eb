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
  // A witness with ID 0 would get the secret of the whole key.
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

/** Returns the secret of a share file. Errors: `invalid-argument` if it is damaged or belongs to another witness. */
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
    // Reported below.
  }
  throw invalidArgument('This is not a share file. Use a file created by "holdfast witness deal".');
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
