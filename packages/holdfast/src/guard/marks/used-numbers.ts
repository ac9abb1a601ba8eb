/**
 * Rejects replayed requests using a sliding window, as IPsec does (RFC 4303, 3.4.3). Requests can
 * arrive out of order.
 */
import { HoldfastError } from '../../model/errors.ts';
import { rejectGrant, type VerifiedGrant } from '../grants/verified-grant.ts';

const WINDOW = 1_024;

/**
 * Bit `i` of the hex string `bits` is set if `highest - i` was used. For example, 7, 9, and 6 give
 * `[9, 'd']`.
 */
export type UsedNumbers = readonly [highest: number, bits: string];

/**
 * Records a sequence number. Throws `invalid-proof` if it was already used or is outside the
 * window. That error's outcome is unknown, because the original request may have been applied.
 */
export function addNumber(
  grant: VerifiedGrant,
  number: number,
  [before, hex]: UsedNumbers = [0, '0'],
): UsedNumbers {
  const highest = Math.max(before, number);
  const bits = BigInt.asUintN(
    WINDOW,
    BigInt(`0x${hex}`) << BigInt(Math.min(highest - before, WINDOW)),
  );
  const age = BigInt(highest - number);
  if (age < WINDOW && ((bits >> age) & 1n) === 0n)
    return [highest, (bits | (1n << age)).toString(16)];
  const text = `Request ${number} for this grant was already received, or is at least ${WINDOW} requests behind the newest one.`;
  return rejectGrant(grant, new HoldfastError('invalid-proof', text, { outcome: 'unknown' }));
}
