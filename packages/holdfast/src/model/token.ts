/** Fencing tokens: positive safe integers that only rise. `new-epoch.ts` keeps them rising after a loss of data. */
import { HoldfastError } from './errors.ts';

export type Token = number;

export const TOKEN_MAX: Token = Number.MAX_SAFE_INTEGER;

/** Accepts a token, or its decimal digits without sign or leading zeros. Errors: `invalid-token`. */
export function parseToken(input: unknown): Token {
  const isDigits = typeof input === 'string' && /^[1-9][0-9]{0,15}$/.test(input);
  const token = isDigits || typeof input === 'bigint' ? Number(input) : input;
  if (typeof token === 'number' && Number.isSafeInteger(token) && token >= 1) return token;
  throw new HoldfastError(
    'invalid-token',
    `${describe(input)} is not a token: expected a whole number from 1 to 2^53-1 in decimal`,
  );
}

function describe(input: unknown): string {
  if (typeof input === 'string') return JSON.stringify(input.slice(0, 40));
  // `String` throws for an object whose `toString` is no function, as a client may send it.
  return typeof input === 'object' && input !== null ? 'an object' : String(input);
}
