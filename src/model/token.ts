/**
 * Fencing tokens: `era · 2^48 + revision`, a positive 63-bit integer.
 *
 * In the first era (0) a token is simply the revision. A restore raises the era, so all later tokens are
 * greater than all earlier ones, whatever the revision of the backup.
 */
import { HoldfastError } from './errors.ts';

export type Token = bigint;

const REVISION_BITS = 48n;
export const REVISION_MAX: number = 2 ** 48 - 1;
export const ERA_MAX: number = 2 ** 15 - 1;

export function isEra(era: number): boolean {
  return Number.isInteger(era) && era >= 0 && era <= ERA_MAX;
}
export const TOKEN_MAX: Token = 2n ** 63n - 1n;

export function makeToken(era: number, revision: number): Token {
  if (!isEra(era)) {
    throw new HoldfastError('token-invalid', `era ${era} is not in 0..${ERA_MAX}`);
  }
  if (!Number.isInteger(revision) || revision < 1 || revision > REVISION_MAX) {
    throw new HoldfastError('token-invalid', `revision ${revision} is not in 1..2^48-1`);
  }
  return (BigInt(era) << REVISION_BITS) + BigInt(revision);
}

export function tokenEra(token: Token): number {
  return Number(token >> REVISION_BITS);
}

export function tokenRevision(token: Token): number {
  return Number(BigInt.asUintN(Number(REVISION_BITS), token));
}

/** Formats a token for protocols and headers: decimal digits without sign or leading zeros. */
export function formatToken(token: Token): string {
  return token.toString(10);
}

/** Parses exactly the texts that `formatToken` writes. */
export function parseToken(input: unknown): Token {
  if (typeof input === 'number' && input > Number.MAX_SAFE_INTEGER) {
    const text = `${input} is too large for a number, which rounds it: pass the token as bigint or text`;
    throw new HoldfastError('token-invalid', text);
  }
  const token = typeof input === 'bigint' ? input : parseDecimal(input);
  if (token === undefined || token < 1n || token > TOKEN_MAX) {
    throw new HoldfastError(
      'token-invalid',
      `${describe(input)} is not a token: expected a whole number from 1 to 2^63-1 in decimal`,
    );
  }
  return token;
}

function parseDecimal(input: unknown): bigint | undefined {
  if (typeof input === 'number') return Number.isSafeInteger(input) ? BigInt(input) : undefined;
  if (typeof input !== 'string' || !/^[1-9][0-9]{0,18}$/.test(input)) return undefined;
  return BigInt(input);
}

function describe(input: unknown): string {
  if (typeof input === 'string') return JSON.stringify(input.slice(0, 40));
  // `String` throws for an object whose `toString` is no function, as a client may send it.
  return typeof input === 'object' && input !== null ? 'an object' : String(input);
}
