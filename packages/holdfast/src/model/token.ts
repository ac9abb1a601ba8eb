/**
 * Fencing tokens are positive safe integers that increase monotonically. `new-epoch.ts` keeps them
 * increasing after data loss.
 */
import { HoldfastError } from './errors.ts';

export type Token = number;

export const TOKEN_MAX: Token = Number.MAX_SAFE_INTEGER;

/**
 * Parses a token from a number, or from a decimal string without a sign or leading zeros. Throws
 * `invalid-token` if it isn't valid.
 */
export function parseToken(input: unknown): Token {
  const isDigits = typeof input === 'string' && /^[1-9][0-9]{0,15}$/.test(input);
  const token = isDigits || typeof input === 'bigint' ? Number(input) : input;
  if (typeof token === 'number' && Number.isSafeInteger(token) && token >= 1) return token;
  throw new HoldfastError(
    'invalid-token',
    `A fencing token must be a decimal integer from 1 to 2^53-1, but got ${describe(input)}.`,
  );
}

function describe(input: unknown): string {
  if (typeof input === 'string') return JSON.stringify(input.slice(0, 40));
  // Skip objects, because a client could send one whose `toString` isn't a function, and `String`
  // would throw.
  return typeof input === 'object' && input !== null ? 'an object' : String(input);
}
