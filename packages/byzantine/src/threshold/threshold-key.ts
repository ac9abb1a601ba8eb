/**
 * Reads and writes the public key for threshold certificates (see `threshold.ts`) in the policy
 * file format.
 */

import { createHash } from 'node:crypto';
import { invalidArgument } from 'holdfast/backend';
import type { Bytes } from 'holdfast/internal';
import { fromBase64, toBase64 } from '../base64.ts';

const COEFFICIENT_BYTES = 96;

export interface ThresholdKey {
  /** `ID+KEY`, as in policy files. */
  readonly text: string;
  /** The public coefficients of the polynomial, in Base64. The first one is the public key of certificates. */
  readonly coefficients: string;
  /** How many shares give a signature. */
  readonly needed: number;
}

/** Errors: `invalid-argument`. */
export function parseThresholdKey(text: string): ThresholdKey {
  const [, coefficients = ''] = /^[0-9a-f]{8}\+(.+)$/.exec(text) ?? [];
  const bytes = fromBase64(coefficients);
  const needed = (bytes?.length ?? 0) / COEFFICIENT_BYTES;
  if (bytes && needed > 0 && Number.isInteger(needed) && text === writeThresholdKey(bytes)) {
    return { text, coefficients, needed };
  }
  throw invalidArgument(
    'The threshold key is malformed. Copy the entire line printed by "holdfast witness deal".',
  );
}

export function writeThresholdKey(coefficients: Bytes): string {
  const id = createHash('sha256').update(coefficients).digest('hex').slice(0, 8);
  return `${id}+${toBase64(coefficients)}`;
}
