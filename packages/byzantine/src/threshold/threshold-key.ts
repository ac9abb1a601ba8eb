/**
 * Reads and writes the public key for threshold certificates (see `threshold.ts`) in the policy
 * file format.
 */

import { createHash } from 'node:crypto';
import { invalidArgument } from 'holdfast/backend';
import { fromBase64 } from '../base64.ts';
import type { VerifierKey } from '../note.ts';

const COEFFICIENT_BYTES = 96;

export interface ThresholdKey {
  /** `ID+KEY`, as in policy files. */
  readonly text: string;
  /** The public coefficients of the polynomial, in Base64. The first one is the public key of certificates. */
  readonly coefficients: string;
  /** How many shares it takes to produce a signature. */
  readonly needed: number;
}

/** Throws `invalid-argument` if the key is malformed. */
export function parseThresholdKey(text: string): ThresholdKey {
  const [, coefficients = ''] = /^[0-9a-f]{32}\+(.+)$/.exec(text) ?? [];
  const needed = (fromBase64(coefficients)?.length ?? 0) / COEFFICIENT_BYTES;
  if (needed > 0 && Number.isInteger(needed)) return { text, coefficients, needed };
  throw invalidArgument(
    'The threshold key is malformed. Copy the entire line printed by "holdfast witness deal".',
  );
}

/**
 * Writes a key for a policy file. Its ID covers the witnesses that were given shares, because a
 * share keeps working after its witness has been removed from the policy.
 */
export function writeThresholdKey(coefficients: string, witnesses: readonly VerifierKey[]): string {
  const lines = [coefficients, ...witnesses.map(({ text }) => text).sort()];
  const id = createHash('sha256').update(lines.join('\n')).digest('hex').slice(0, 32);
  return `${id}+${coefficients}`;
}

/** Throws `invalid-argument` unless the key was generated for exactly these witnesses and this quorum. */
export function checkThresholdKey(
  key: ThresholdKey,
  witnesses: readonly VerifierKey[],
  needed: number,
): void {
  if (key.needed !== needed)
    throw invalidArgument(
      `The threshold key needs ${key.needed} witnesses, but the policy requires ${needed}. Generate a new key with "holdfast witness deal".`,
    );
  if (key.text !== writeThresholdKey(key.coefficients, witnesses))
    throw invalidArgument(
      `The threshold key doesn't match the policy's witnesses. If you added, removed, or replaced a witness, generate a new key with "holdfast witness deal", so that the old shares stop working. Otherwise, copy the "threshold" line again.`,
    );
}
